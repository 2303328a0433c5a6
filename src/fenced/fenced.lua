--!df flags=allow-undeclared-keys
-- Runs commands, unless a later holder has stamped one of the stamp keys.
--
-- The commands' keys are not declared, because only the server knows which words are keys. The
-- first line permits that on Dragonfly.
--
-- KEYS: the stamp keys, and possibly one more key that only a Cluster's routing sees.
-- ARGV: the fencing token; the stamps' expiry in milliseconds, or 0 for none; the number of stamp
-- keys; and then for each command the number of its words, followed by the words.
--
-- Returns {outcome, index, detail}, where the index of a stamp key or a command counts from 0.

local token, expiry = ARGV[1], ARGV[2]
local stamp_keys = {unpack(KEYS, 1, tonumber(ARGV[3]))}

local function error_of(reply)
  return type(reply) == 'table' and reply.err
end

-- Check all stamps before the first write, so that a refusal changes nothing.
for i, key in ipairs(stamp_keys) do
  local stamp = redis.pcall('GET', key)
  local failure = error_of(stamp)
  if failure and not string.find(failure, 'WRONGTYPE', 1, true) then
    return stamp
  end
  if stamp then
    local stamped = not failure and string.match(stamp, '^fence:(%d+)$')
    if not stamped then
      return {'not a stamp', i - 1, ''}
    end
    -- Exact, because a token is at most 2^52.
    if tonumber(stamped) > tonumber(token) then
      return {'stale', i - 1, stamped}
    end
  end
end

for _, key in ipairs(stamp_keys) do
  if expiry == '0' then
    redis.call('SET', key, 'fence:' .. token)
  else
    redis.call('SET', key, 'fence:' .. token, 'PX', expiry)
  end
end

local replies = {}
local at = 4
while at <= #ARGV do
  local words = tonumber(ARGV[at])
  -- Return a failure as a value. A Cluster client retries some error replies, which would run the
  -- earlier commands twice.
  local reply = redis.pcall(unpack(ARGV, at + 1, at + words))
  if error_of(reply) then
    return {'failed', #replies, reply.err}
  end
  replies[#replies + 1] = reply
  at = at + words + 1
end
return {'done', 0, replies}
