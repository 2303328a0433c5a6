-- Removes a client from the queue of a lock. If the lock is free, notifies the next client, because the one that leaves
-- may have been notified. If others hold it, another client may be the first in line now.
--
-- KEYS[1]  the lock
-- KEYS[2]  its queue
-- KEYS[i]  the slots of a semaphore; none for another lock
-- ARGV[1]  the client's channel; empty for a client that is not in the queue
-- ARGV[2]  for how long a notified client is expected, in milliseconds
-- ARGV[3]  not empty if the next client is notified also while others read, because it may be a reader, too
-- ARGV[4]  given to notify only clients that came after this ticket: the client that leaves has no use for a slot, and comes
--          back to its place
-- Returns  1 if a client was notified, else 0
local queue = KEYS[2]
if ARGV[1] ~= '' then
  redis.pcall('ZREM', queue, ARGV[1])
end
-- PTTL, because a lock may be of any type.
local ttl, free = held_for(KEYS[1])
local is_free = ttl == -2 or ARGV[3] ~= '' and last_reader(KEYS[1])
if not is_free or expected_for(queue, tonumber(ARGV[2])) > 0 then
  tell_first(queue, free)
  return 0
end
return notify_next(queue, free, nil, ARGV[4]) and 1 or 0
