-- Sets slots of semaphores, each unless the slot belongs to somebody else. A slot that the caller owns already is kept, and its
-- TTL is not shortened: the caller sets its slot again on a node that may have lost it. Each slot is a lock of its own, so that
-- callers may differ in the number of slots: no more hold one than the largest number.
--
-- KEYS[2i-1]   a semaphore: the largest number of slots with which somebody has acquired one lately. Only people ask for it
-- KEYS[2i]     one of its slots
-- ARGV[1]      time to live, in milliseconds
-- ARGV[2]      how many slots each semaphore has
-- ARGV[2+i]    the token of the slot's owner
-- Returns      1 if all slots are their callers' now; else a list with the answer for each: 1; or a string with one digit for
--              each slot of the semaphore, 1 if it is free
local ttl, slots, answers, are_all_set = ARGV[1], tonumber(ARGV[2]), {}, true

-- Returns a digit for each slot of a semaphore, 1 if it is free. `slot` is any of them.
local function free_slots(slot)
  local first, name = string.match(slot, '^(.-)%d+(:.*)$')
  local free = {}
  for i = 1, slots do
    free[i] = 1 - redis.call('EXISTS', first .. (i - 1) .. name)
  end
  return table.concat(free)
end

-- In one call. What an earlier caller writes meanwhile is the same number, for the same time.
local before = redis.call('MGET', unpack(KEYS))
for i = 1, #KEYS / 2 do
  local semaphore, slot, token = KEYS[2 * i - 1], KEYS[2 * i], ARGV[2 + i]
  if redis.call('SET', slot, token, 'NX', 'PX', ttl) then
    answers[i] = 1
  -- pcall, because GET on another type is an error; the error is not equal to any token.
  elseif redis.pcall('GET', slot) == token then
    redis.call('PEXPIRE', slot, math.max(redis.call('PTTL', slot), tonumber(ttl)))
    answers[i] = 1
  else
    answers[i], are_all_set = free_slots(slot), false
  end
  if answers[i] == 1 then
    local largest = tonumber(before[2 * i - 1]) or 0
    if largest < slots then
      redis.call('SET', semaphore, ARGV[2], 'PX', ttl)
    elseif largest == slots and redis.call('PTTL', semaphore) < tonumber(ttl) then
      -- An eighth longer, so that those who come soon after write nothing.
      redis.call('PEXPIRE', semaphore, ttl + math.floor(ttl / 8))
    end
  end
end
return are_all_set and 1 or answers
