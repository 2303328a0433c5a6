-- Removes old fencing tokens: tokens of resources that nobody has locked for the retention time. Tokens are wall clock
-- times in microseconds. What is left of them is the node's floor, the highest token that was ever removed: a new token
-- counts only above the floor.
--
-- KEYS[1]  the sorted set of the highest token of each resource
-- KEYS[2]  the node's record, which says whether another client wants tokens to be kept for longer
-- ARGV[1]  the client's wall clock, in microseconds since 1970
-- ARGV[2]  for how long a token is kept, in microseconds
-- ARGV[3]  by how much the node's clock may differ from the client's, in microseconds; with a larger difference nothing
--          is removed
-- ARGV[4]  how many tokens are removed, and those that are equal to the last one. Fewer old ones stay
-- ARGV[5]  the member of the sorted set whose score is the floor
-- Returns  0 if nothing was removed; else how many connections the server has, whose clients share the work
local client, retention, skew = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
local longest = redis.call('HMGET', KEYS[2], 'retention')[1] or ''
retention = math.max(retention, (tonumber(string.match(longest, '^%d+')) or 0) * 1000000)
local time = redis.call('TIME')
local node = time[1] * 1000000 + time[2]
if math.abs(node - client) > skew then
  return 0
end
-- The earlier of the two clocks counts, so that a clock that is ahead removes no token early.
local cutoff = string.format('(%.0f', math.min(node, client) - retention)
local last = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', cutoff, 'WITHSCORES', 'LIMIT', ARGV[4] - 1, 1)[2]
if not last then
  return 0
end
-- Removes first: with full memory, a server refuses ZADD unless the script has written before.
redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', last)
-- The highest token that was removed, not the time limit, which one wrong clock could lift above all tokens. The floor may
-- have been among the removed ones; GT keeps a higher one.
redis.call('ZADD', KEYS[1], 'GT', last, ARGV[5])
local clients = redis.pcall('INFO', 'clients')
return type(clients) == 'string' and tonumber(string.match(clients, 'connected_clients:(%d+)')) or 1
