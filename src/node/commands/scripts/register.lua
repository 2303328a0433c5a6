-- Registers a client in the queue of a lock, or keeps its entry there, and checks the lock in the same step, so that no
-- release is missed. If the lock is free, it is the turn of the first client in the queue: the caller learns this from
-- the reply, another client is notified. If the lock is held, removes entries of clients that are gone.
--
-- KEYS[1]  the lock
-- KEYS[2]  its queue
-- KEYS[i]  the slots of a semaphore; none for another lock
-- ARGV[1]  the client's channel
-- ARGV[2]  the client's present ticket; empty to get a new one
-- ARGV[3]  `eager`; or `patient` after an attempt that failed although the lock was free here: then no client is notified
-- ARGV[4]  for how long a notified client is expected, in milliseconds
-- ARGV[5]  for a reader, the key that exists while a writer keeps new readers out: otherwise the lock is free for it while
--          others read. Empty for others
-- ARGV[6]  for how long the queue is kept, in milliseconds; after half of this time a poll prolongs it
-- ARGV[7]  a rank, and ARGV[8] for how long the queue is kept for a caller with at least this rank
-- ARGV[9]  not empty if the caller is subscribed to its channel
-- Returns  {wait, ticket, key, ahead, holder, readers}. key is the lock; of a semaphore a free slot, or the one that
--          expires first. ahead is the caller's rank: how many wait before it, up to 30, and -1 if the lock is free. holder
--          is the value of the lock, or the reader that stays longest, and readers is 1 if it is a reader, 2 if the key is
--          no lock; of that, a semaphore and a free lock, holder is empty. wait is
--          0   if it is the caller's turn
--          -1  if the lock is held and does not expire
--          -2  if the lock is free, but the caller is patient
--          otherwise for how long, in milliseconds, another client has the lock or is expected to take it
local queue, me = KEYS[2], ARGV[1]
local ticket = ARGV[2]

-- Returns the owner of the lock, and 1 if that is a reader, 2 if the key is no lock.
local function holder()
  if KEYS[3] then
    return '', 0
  end
  local value = redis.pcall('GET', KEYS[1])
  if type(value) == 'string' then
    return value, 0
  end
  local reader = value and last_reader(KEYS[1])
  return reader or '', reader and 1 or value and string.find(value.err, 'WRONGTYPE', 1, true) and 2 or 0
end

-- Returns the clients before the caller; a user need not be permitted to run ZRANK. Clients that were
-- notified are not among them: they are about to take the lock, and leave the queue then.
local function clients_ahead()
  return redis.pcall('ZRANGEBYSCORE', queue, '0', '(' .. ticket, 'LIMIT', '0', '30')
end

-- Returns the caller's rank, after removing the clients that are gone at the front of the queue and
-- directly behind the caller. So the polls of all live clients together clean the whole queue. The
-- probe is an empty message, which clients ignore. A caller that is not subscribed removes nothing,
-- because the other clients are probably not subscribed either.
local function rank(key)
  local ahead = clients_ahead()
  if ARGV[9] == '' then
    return #ahead
  end
  publish_to_first(queue, '', me, ticket)
  if ahead[1] and redis.pcall('PUBLISH', ahead[1], '') == 0 then
    -- As `tell_first`: another client is the first now.
    publish_to_first(queue, '\n' .. key, me)
    ahead = clients_ahead()
  end
  return #ahead
end

local keep = ARGV[6]
local kept = redis.call('PTTL', queue)
if ticket ~= '' and kept > tonumber(keep) / 2 then
  -- Mostly the caller is in the queue, and this writes nothing to the disk.
  redis.pcall('ZADD', queue, ticket, me)
else
  if ticket == '' then
    ticket = new_ticket(queue)
  end
  -- Others may need the queue for longer.
  keep = string.format('%.0f', math.max(kept, tonumber(keep)))
  -- Before the write: where PEXPIRE is not permitted any more, nothing is left that never expires. Always, because a server
  -- whose memory is full lets a script write that has written before.
  redis.call('PEXPIRE', queue, keep)
  redis.call('ZADD', queue, ticket, me)
  if kept == -2 then
    redis.call('PEXPIRE', queue, keep)
  end
end
local ttl, key = held_for(KEYS[1])
local is_free = ttl == -2 or ARGV[5] ~= '' and last_reader(KEYS[1]) and redis.pcall('EXISTS', ARGV[5]) ~= 1
if not is_free then
  local ahead = rank(key)
  if ahead >= tonumber(ARGV[7]) and kept <= tonumber(ARGV[8]) / 2 then
    redis.call('PEXPIRE', queue, ARGV[8])
  end
  local owner, readers = holder()
  return { ttl == 0 and 1 or ttl, ticket, key, ahead, owner, readers }
end
local wait = 0
if ARGV[3] == 'patient' then
  wait = -2
elseif ttl == -2 then
  local grace = tonumber(ARGV[4])
  wait = expected_for(queue, grace)
  if wait == 0 then
    -- A notified client that has not come is gone, or its host stands still, and others before the caller may be as well. The
    -- caller is there.
    local is_late = redis.pcall('ZREMRANGEBYSCORE', queue, '-inf', '(0') ~= 0
    local called = not is_late and notify_next(queue, key, me)
    if not called then
      mark_notified(queue, me)
    end
    wait = called and called ~= me and grace or 0
  end
end
return { wait, ticket, key, -1, '', 0 }
