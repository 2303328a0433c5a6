-- Releases or extends locks for callers that know only the value with which a lock was acquired,
-- and not the rest of its token.
--
-- KEYS[i]    a lock
-- ARGV[1]    time to live from now, in milliseconds; 0 to release the locks
-- ARGV[2]    the earliest timestamp of a token, in milliseconds since 1970; older locks are skipped
-- ARGV[2+i]  the value, with the colon that follows it
-- Returns    a list with the token of each lock. An entry is empty if nothing was done: the lock is
--            free, has another value, was not acquired with a value, is too old, or has a longer
--            TTL.
local ttl, earliest, answers = tonumber(ARGV[1]), tonumber(ARGV[2]), {}
for i, key in ipairs(KEYS) do
  -- Use pcall, because GET fails on another type. Any other error is returned.
  local token = redis.pcall('GET', key)
  if type(token) == 'table' and not string.find(token.err, 'WRONGTYPE', 1, true) then
    return token
  end
  -- The value is followed by the 32 digits of a UUID. The first 12 are a plausible timestamp, the
  -- 13th distinguishes a user-supplied value from an owner label, and the 17th is the variant.
  local is_of_value = type(token) == 'string' and string.sub(token, 1, -33) == ARGV[2 + i] and string.find(token, '^:0[0-6]..........8...[89ab]', -33)
    and (tonumber('0x' .. string.sub(token, -32, -21)) or 0) >= earliest
  answers[i] = ''
  if is_of_value and ttl == 0 then
    redis.call('DEL', key)
    answers[i] = token
  elseif is_of_value and redis.call('PTTL', key) <= ttl then
    redis.call('PEXPIRE', key, ARGV[1])
    answers[i] = token
  end
end
return answers
