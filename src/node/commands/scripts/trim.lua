-- Garbage-collects the fencing tokens of resources that have not been locked for the retention
-- time. Fencing tokens are wall clock times in microseconds. The highest token ever removed is kept
-- as the node's floor, and a new token counts only if it is above the floor.
--
-- KEYS[1]  the sorted set with the highest token of each resource
-- KEYS[2]  the node's record, in which another client may have announced a longer retention
-- ARGV[1]  the client's wall clock, in microseconds since 1970
-- ARGV[2]  the retention time, in microseconds
-- ARGV[3]  the maximum difference between the node's and the client's clock, in microseconds; with
--          a larger difference, nothing is removed
-- ARGV[4]  how many tokens to remove, plus any that equal the last one. If fewer tokens are old
--          enough, nothing is removed.
-- ARGV[5]  the member of the sorted set whose score is the floor
-- Returns  0 if nothing was removed; otherwise the server's number of connections, whose clients
--          share the work
local client, retention, skew = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
local longest = redis.call('HMGET', KEYS[2], 'retention')[1] or ''
retention = math.max(retention, (tonumber(string.match(longest, '^%d+')) or 0) * 1000000)
local time = redis.call('TIME')
local node = time[1] * 1000000 + time[2]
if math.abs(node - client) > skew then
  return 0
end
-- Use the earlier of the two clocks, so that a clock that is ahead removes no token early.
local cutoff = string.format('(%.0f', math.min(node, client) - retention)
local last = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', cutoff, 'WITHSCORES', 'LIMIT', ARGV[4] - 1, 1)[2]
if not last then
  return 0
end
-- Remove first: when out of memory, a server refuses ZADD unless the script has already written.
redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', last)
-- Raise the floor to the highest removed token. Using the cutoff instead would let one wrong clock
-- lift the floor above all tokens. The floor is itself a member of the set, so it may just have
-- been removed; if it remains and is higher, GT keeps it.
redis.call('ZADD', KEYS[1], 'GT', last, ARGV[5])
local clients = redis.pcall('INFO', 'clients')
return type(clients) == 'string' and tonumber(string.match(clients, 'connected_clients:(%d+)')) or 1
