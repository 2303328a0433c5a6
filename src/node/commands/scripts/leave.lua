-- Removes a client from the queue of a lock. If the lock is free, notifies the next client, because
-- the last notification may have gone to the leaving client. If the lock is held, tells the client
-- that is now first in the queue that it is first.
--
-- KEYS[1]  the lock
-- KEYS[2]  its queue
-- KEYS[i]  the slots of a semaphore; none for other locks
-- ARGV[1]  the client's channel; empty for a client that is not in the queue
-- ARGV[2]  how long a notified client has for its attempt, in milliseconds
-- ARGV[3]  not empty to notify the next client even while readers hold the lock, because that
--          client may be a reader too
-- ARGV[4]  optional ticket: only clients behind it are notified. Given by a client that cannot use
--          a free slot and will return to its position.
-- Returns  1 if a client was notified, else 0
local queue = KEYS[2]
if ARGV[1] ~= '' then
  redis.pcall('ZREM', queue, ARGV[1])
end
local ttl, free = held_for(KEYS[1], #KEYS - 2)
local is_free = ttl == -2 or ARGV[3] ~= '' and last_reader(KEYS[1])
if not is_free or expected_for(queue, tonumber(ARGV[2])) > 0 then
  tell_first(queue, free)
  return 0
end
redis.pcall('ZREMRANGEBYSCORE', queue, '-inf', '(0')
return notify_next(queue, free, nil, ARGV[4]) and 1 or 0
