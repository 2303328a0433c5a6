-- Removes locks, or extends them, for callers who know the value with which a lock was taken and not the rest of its token.
--
-- KEYS[i]    a lock
-- ARGV[1]    time to live from now, in milliseconds; 0 to remove the locks
-- ARGV[1+i]  the value, with the colon that follows it
-- Returns    a list with the token of each lock. Empty where nothing was done: the lock is free, has another value, was not
--            taken with a value, or would live longer
local ttl, answers = tonumber(ARGV[1]), {}
for i, key in ipairs(KEYS) do
  -- pcall, because GET on another type is an error; another error is the answer.
  local token = redis.pcall('GET', key)
  if type(token) == 'table' and not string.find(token.err, 'WRONGTYPE', 1, true) then
    return token
  end
  -- 32 digits follow the value. The thirteenth says that it is one, and not the label of a client.
  local is_of_value = type(token) == 'string' and string.sub(token, 1, -33) == ARGV[1 + i] and string.sub(token, -20, -20) == '8'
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
