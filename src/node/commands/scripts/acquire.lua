-- `SET NX` for the portable dialect. The plain command of Kvrocks overwrites a key of another type,
-- such as the readers of a lock or an application's data.
--
-- KEYS[1]  the lock
-- ARGV     the arguments of SET after the key: the token, NX, PX, and the time to live
-- Returns  OK, or nil if the key exists
if redis.call('EXISTS', KEYS[1]) ~= 0 then
  return nil
end
return redis.call('SET', KEYS[1], unpack(ARGV))
