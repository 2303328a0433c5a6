-- Returns the commands that locks need, but that the caller's user may not run or the server lacks.
-- Both are thus reported when a client connects, not when it loses a lock. The script changes
-- nothing, because the key does not exist.
--
-- The client always sends this script as text, which also tests the permission for EVAL.
--
-- KEYS[1]  a key that never exists
-- Returns  the commands, separated by spaces; empty if there are none. A command that the server
--          lacks has the prefix '-'. The word '+GETRANGE' says that this optional command is permitted.
local key, found = KEYS[1], {}

-- Runs a command, and notes it if the server lacks it. Returns its error, or an empty text.
local function try(command)
  local reply = redis.pcall(unpack(command))
  local said = type(reply) == 'table' and reply.err or ''
  -- Redis says "Unknown Redis command", and Valkey "Unknown command".
  if string.find(said, '[Uu]nknown .*command') then
    found[#found + 1] = '-' .. command[1]
  end
  return said
end

for _, command in ipairs({
  { 'GET', key }, { 'MGET', key }, { 'DEL', key }, { 'PTTL', key }, { 'PEXPIRE', key, 1 },
  { 'HMGET', key, '' }, { 'HDEL', key, '' },
}) do
  local said = try(command)
  -- Redis uses the first text up to 7.0, and the second since 7.2. Other errors, such as OOM, are
  -- not about permissions.
  if string.find(said, 'The user executing', 1, true) or string.find(said, 'ACL failure', 1, true) then
    found[#found + 1] = command[1]
  elseif command[1] == 'GET' and said ~= '' and not found[1] then
    -- No lock works here. A Valkey 9 cluster refuses the commands of all scripts, once any script
    -- has mixed the keys of two slots.
    return { err = said }
  end
end
-- Only fencing tokens, wait queues and some kinds of locks need these, so a user may be denied them.
for _, command in ipairs({
  { 'EXISTS', key }, { 'ZSCORE', key, '' }, { 'ZREM', key, '' }, { 'ZREVRANGE', key, 0, 0 },
  { 'ZRANGEBYSCORE', key, 0, 0 }, { 'ZREMRANGEBYSCORE', key, 0, 0 },
}) do
  try(command)
end
-- Trying the command would add an entry to ACL LOG, which operators monitor. The check needs Redis 7.
local is_checked, is_permitted = pcall(function() return redis.acl_check_cmd('GETRANGE', key, '0', '0') end)
if is_checked and is_permitted then found[#found + 1] = '+GETRANGE' end
return table.concat(found, ' ')
