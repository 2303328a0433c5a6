-- Writes a node's record, unless another client has changed the record since it was read.
--
-- The record is a hash:
--   id              a random name of the node, given by the first client
--   sequence        the number of changes of the record
--   run             the latest observed server process (run_id)
--   past            the processes before `run`, each with the last sequence of its time
--   replication_id  the present replication id of the server
--   durable         1 if the present process was observed to keep every write
--   made            when the record was made; all times are the node's own, in microseconds since 1970
--   whole           since when the memory of locks is unbroken
--   broken_by       what broke the memory at that time: made, restarted, promoted, rolled back
--   declared        1 if an operator has declared that nobody held a lock on the node when its memory began
--   unused          since when the process had been running when its first client came, and the time `whole` to which
--                   that belongs
--   evicted_keys    how many keys the present process has evicted
--   evicted         when `evicted_keys` was last observed to have grown
--   ttl:MS          how long leases of clients may last: time of the first and of the last announcement. Some clients announce more
--                   than 20 s, with a mark of their own in the last three digits
--   list:Q of IDS   a quorum and the nodes that clients use: first and last use, and "left" if a client has stopped
--                   using the list. A change of lists is "Q of IDS > Q of IDS", and has the mark "closed" when the first
--                   list may not be used alone any more on this node, and "done" when the second one may
--   met:ID          another node that clients use: time of its first announcement, and the latest change of that node's
--                   record (run:sequence)
--   clock:ID        how far the node's clock was ahead of another node's: when, at least, and at most
--   retention       for how many seconds clients want tokens to be kept: the longest, and its last announcement
--   drift, stepped, keeps  written by some earlier versions; left as they are
--
-- KEYS[1]  the record
-- ARGV[1]  the id that was read; empty if there was none
-- ARGV[2]  the sequence that was read; empty if there was none
-- ARGV[3]  how many fields are removed
-- ARGV     after ARGV[3]: the names of the removed fields, then names and values of the written fields
-- Returns  1, or 0 if the record has changed
local record, first = KEYS[1], 4 + ARGV[3]
local known = redis.call('HMGET', record, 'id', 'sequence')
if (known[1] or '') ~= ARGV[1] or (known[2] or '') ~= ARGV[2] then
  return 0
end
-- Always: with full memory, a server refuses HSET unless the script has written before. No field has an empty name.
redis.call('HDEL', record, '', unpack(ARGV, 4, first - 1))
redis.call('HSET', record, unpack(ARGV, first))
return 1
