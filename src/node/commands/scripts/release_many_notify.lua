-- The rest of release_many.lua and release_shared.lua, for locks of which some are waited for. The library puts one of them and
-- notify.lua in front of this file.
--
-- If this script removed the lock, an earlier notification was answered: the notified client had taken the lock. If the
-- lock was absent already, a notified client may still be about to take the lock. Several readers may leave one lock, which
-- is then free for one client.
local is_told = {}
for i, key in ipairs(KEYS) do
  local queue = ARGV[2 * i + 1]
  if queue ~= '' and not is_told[key] and redis.pcall('EXISTS', queue) == 1 and redis.pcall('EXISTS', key) == 0
      and (answers[i] == 1 or expected_for(queue, tonumber(ARGV[1])) == 0)
      and notify_next(queue, key) then
    is_told[key] = true
    answers[i] = answers[i] + 2
  end
end
local digits = table.concat(answers)
return digits == string.rep('1', #KEYS) and 1 or digits
