-- Leaves a lock taken whose lease has ended: its keys live for exactly a time from now, also if they would live longer.
--
-- KEYS[i]  the keys of the lock; behind the slot of a semaphore also the semaphore
-- ARGV[1]  time to live, in milliseconds
-- ARGV[2]  the owner's token
-- ARGV[3]  the value from now on: that of a leader says no more that somebody leads
-- ARGV[4]  the number of slots of the semaphore; absent for another lock
-- Returns  a string with one digit for each key, 0 if it was not the owner's, else 1
local ttl, answers = tonumber(ARGV[1]), {}
for i, key in ipairs(KEYS) do
  -- pcall, because GET on another type is an error; the error is not equal to any token.
  local value = redis.pcall('GET', key)
  answers[i] = '1'
  if ARGV[4] and i == #KEYS then
    if value == ARGV[4] and redis.call('PTTL', key) < ttl then
      redis.call('PEXPIRE', key, ARGV[1])
    end
  elseif value == ARGV[2] then
    -- With full memory, a server refuses SET and ZADD unless the script has written before.
    redis.call('PEXPIRE', key, ARGV[1])
    redis.call('SET', key, ARGV[3], 'PX', ARGV[1])
  elseif type(redis.pcall('ZSCORE', key, ARGV[2])) == 'string' then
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
