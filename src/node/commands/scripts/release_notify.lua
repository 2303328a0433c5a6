
-- The second half of release.lua, which runs if the lock has waiters. The library prepends
-- release.lua and notify.lua.
--
-- If this script deleted the lock, an earlier notification is obsolete, because the lock has been
-- taken since. If the lock was already absent, a notified client may still be about to take it, so
-- no other client is notified during its grace period.
if removed == 0 and expected_for(queue, tonumber(ARGV[2])) > 0 then
  return 0
end
return notify_next(queue, KEYS[1]) and removed + 2 or removed
