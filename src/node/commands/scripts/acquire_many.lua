-- Sets all locks of a caller, or none if one of them belongs to somebody else. A lock that the caller owns already is kept,
-- and its TTL is not shortened: the caller sets its locks again on a node that has lost some of them. Serves several callers,
-- one after the other.
--
-- KEYS         the locks of the first caller, then those of the second, and so on
-- ARGV[1]      time to live, in milliseconds
-- ARGV[2]      how many locks each caller wants
-- ARGV[2+i]    the token of caller i
-- Returns      1 if all locks are their callers' now; else a list with an answer to each caller: 1, or a list of the locks that
--              are not the caller's, each by its position and its value: of readers the one that stays longest, and empty for
--              a key that is no lock
local ttl, count, answers, are_all_set = ARGV[1], tonumber(ARGV[2]), {}, true
-- Mostly nobody has any of them. A node that denies writes nothing.
local are_free = redis.call('EXISTS', unpack(KEYS)) == 0
for i = 1, #ARGV - 2 do
  local token, before, set = ARGV[2 + i], (i - 1) * count, 0
  -- Unless another caller of this call has one of them.
  while are_free and set < count and redis.call('SET', KEYS[before + set + 1], token, 'NX', 'PX', ttl) do
    set = set + 1
  end
  answers[i] = 1
  if set < count then
    local values, taken = redis.call('MGET', unpack(KEYS, before + 1, before + count)), {}
    for j, value in ipairs(values) do
      -- MGET also returns nothing for a key of another type.
      if value ~= token and (value or redis.call('EXISTS', KEYS[before + j]) == 1) then
        -- A reader ends with a colon and 32 digits.
        local reader = not value and redis.pcall('ZREVRANGE', KEYS[before + j], '0', '0')[1] or ''
        taken[#taken + 1] = j
        taken[#taken + 1] = value or string.sub(reader, -33, -33) == ':' and reader or ''
      end
    end
    if taken[1] then
      answers[i], are_all_set = taken, false
      if set > 0 then
        redis.call('DEL', unpack(KEYS, before + 1, before + set))
      end
    else
      for j, value in ipairs(values) do
        local key = KEYS[before + j]
        if value then
          redis.call('PEXPIRE', key, math.max(redis.call('PTTL', key), tonumber(ttl)))
        else
          redis.call('SET', key, token, 'PX', ttl)
        end
      end
    end
  end
end
return are_all_set and 1 or answers
