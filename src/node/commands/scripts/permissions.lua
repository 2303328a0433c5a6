-- Returns the commands that locks need but the caller's user may not run. A missing permission is
-- thus reported when a client connects, not when it loses a lock. The script changes nothing,
-- because the key does not exist.
--
-- The client always sends this script as text, which also tests the permission for EVAL.
--
-- KEYS[1]  a key that never exists
-- Returns  the refused commands, separated by spaces; empty if there are none
local function refuses(reply)
  local said = type(reply) == 'table' and reply.err
  -- Redis uses the first text up to 7.0, and the second since 7.2. Other errors, such as OOM, are
  -- not about permissions.
  return said and (string.find(said, 'The user executing', 1, true) or string.find(said, 'ACL failure', 1, true))
end

local key, refused = KEYS[1], {}
local commands = {
  { 'GET', key }, { 'MGET', key }, { 'DEL', key }, { 'PTTL', key }, { 'PEXPIRE', key, 1 },
  { 'HMGET', key, '' }, { 'HDEL', key, '' },
}
for _, command in ipairs(commands) do
  if refuses(redis.pcall(unpack(command))) then
    refused[#refused + 1] = command[1]
  end
end
return table.concat(refused, ' ')
