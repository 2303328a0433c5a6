-- Extends the TTL of locks that the caller still owns. Never creates or deletes a key.
--
-- KEYS[i]     a lock
-- ARGV[2i-1]  the owner's token
-- ARGV[2i]    time to live from now, in milliseconds; a longer TTL is kept. A leading plus sign
--             marks KEYS[i] as a semaphore's key: its token is the number of slots, and its result
--             is always 1.
-- Returns     a string with one digit for each lock: 1 if the lock now lives at least this long, 0
--             if it is absent, has another owner, or has another type
--
-- GET uses pcall, because it fails on another type. The error never equals a token.
local answers = {}
for i, key in ipairs(KEYS) do
  local ttl = tonumber(ARGV[2 * i])
  if redis.pcall('GET', key) ~= ARGV[2 * i - 1] then
    answers[i] = string.sub(ARGV[2 * i], 1, 1) == '+' and '1' or '0'
  else
    if redis.call('PTTL', key) < ttl then
      redis.call('PEXPIRE', key, ttl)
    end
    answers[i] = '1'
  end
end
return table.concat(answers)
