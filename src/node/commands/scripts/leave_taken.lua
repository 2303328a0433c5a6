-- Keeps a lock taken after its lease has ended: sets the TTL of its keys to an exact value, even if
-- that shortens it. A key that already has the new value is the owner's too, so that a call whose
-- reply was lost can be repeated.
--
-- KEYS[i]  the keys of the lock; for a semaphore, the slot and then the semaphore's key
-- ARGV[1]  time to live, in milliseconds
-- ARGV[2]  the owner's token
-- ARGV[3]  the new value of the keys. For a leader, the new value stops advertising leadership.
-- ARGV[4]  the semaphore's number of slots; absent for other locks
-- Returns  a string with one digit for each key: 0 if the key was not the owner's, else 1
local ttl, answers = tonumber(ARGV[1]), {}
for i, key in ipairs(KEYS) do
  -- Use pcall, because GET fails on another type. The error never equals a token.
  local value = redis.pcall('GET', key)
  answers[i] = '1'
  if ARGV[4] and i == #KEYS then
    if value == ARGV[4] and redis.call('PTTL', key) < ttl then
      redis.call('PEXPIRE', key, ARGV[1])
    end
  elseif value == ARGV[2] or value == ARGV[3] then
    -- When out of memory, a server refuses SET and ZADD unless the script has already written.
    redis.call('PEXPIRE', key, ARGV[1])
    redis.call('SET', key, ARGV[3], 'PX', ARGV[1])
  elseif tonumber(redis.pcall('ZSCORE', key, ARGV[2])) then
    -- acquire_shared.lua describes the readers of a lock.
    local time = redis.call('TIME')
    local now = time[1] * 1000 + math.floor(time[2] / 1000)
    redis.call('PEXPIRE', key, ARGV[1])
    redis.call('ZADD', key, string.format('%.0f', now + ttl + 1), ARGV[2])
    local last = redis.call('ZREVRANGE', key, '0', '0', 'WITHSCORES')[2]
    redis.call('PEXPIRE', key, string.format('%.0f', last - now))
  else
    answers[i] = '0'
  end
end
return table.concat(answers)
