-- Adds readers to locks, each unless the lock has another kind of owner, or a writer keeps new readers out. A reader that is there
-- already stays, and its time is not shortened: the caller adds its reader again on a node that may have lost it.
--
-- The readers of a lock are a sorted set at the lock's own key: one member for each reader, its token; the score is the
-- time until which the node keeps the reader, in milliseconds since 1970. The key lives as long as its last reader.
--
-- KEYS[i]      a lock; the same lock may occur several times, with different tokens
-- ARGV[1]      time to live, in milliseconds
-- ARGV[2]      empty for new readers; `due` for those whose turn has come, and `back` for those that have the lock, which this
--              node may have lost: no waiting writer keeps them out
-- ARGV[2i+1]   the reader's token
-- ARGV[2i+2]   the key that exists while a writer waits. Not among the keys, so that its absence is no matter of permissions
-- Returns      1 if all are readers now; else a list with the answer for each: 1 if it is a reader now; 0 if a writer waits; or
--              1 and the value of the lock in a list, if that is held, empty for a key that is no lock
local ttl, precedence, answers, are_all_set = tonumber(ARGV[1]), ARGV[2], {}, true
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local score = string.format('%.0f', now + ttl + 1)
-- Mostly nobody has the locks, and no writer waits for any of them.
local names = {}
for i, key in ipairs(KEYS) do
  names[2 * i - 1], names[2 * i] = key, ARGV[2 * i + 2]
end
local are_free = redis.pcall('EXISTS', unpack(names)) == 0
for i, key in ipairs(KEYS) do
  local token, left, is_open, taken = ARGV[2 * i + 1], -2, true, 0
  if not are_free then
    left = redis.call('PTTL', key)
    if left ~= -2 then
      local last = redis.pcall('ZREVRANGE', key, '0', '0')
      if last.err and not string.find(last.err, 'WRONGTYPE', 1, true) then
        return last
      end
      -- Readers' keys expire, and each reader ends with a colon and 32 digits. Another set is an application's: it stays as
      -- it is.
      is_open = left ~= -1 and string.sub(last[1] or '', -33, -33) == ':'
      if not is_open then
        local owner = redis.pcall('GET', key)
        taken = { 1, type(owner) == 'string' and owner or '' }
      end
      if is_open and redis.call('ZREMRANGEBYSCORE', key, '-inf', string.format('%.0f', now)) > 0 then
        left = redis.call('PTTL', key)
      end
    end
    if is_open and precedence == '' then
      is_open = redis.pcall('EXISTS', ARGV[2 * i + 2]) ~= 1 or redis.call('ZSCORE', key, token)
    end
  end
  if is_open then
    redis.call('ZADD', key, 'GT', score, token)
    local expires = left >= ttl or redis.pcall('PEXPIRE', key, ARGV[1])
    if type(expires) == 'table' then
      -- Where PEXPIRE is refused, nothing is left that never expires.
      if left == -2 then
        redis.call('ZREM', key, token)
      end
      return expires
    end
  end
  answers[i] = is_open and 1 or taken
  are_all_set = are_all_set and is_open
end
return are_all_set and 1 or answers
