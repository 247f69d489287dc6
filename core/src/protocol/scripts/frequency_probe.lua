-- Detects whether the commands of frequency.lua are allowed. Changes no data.
-- KEYS 1 a key that does not exist
-- -> 1 allowed | 0 denied
for _, name in ipairs({'MGET', 'PTTL', 'DUMP'}) do
  local reply = redis.pcall(name, KEYS[1])
  if type(reply) == 'table' and reply.err then return 0 end
end
local why = redis.pcall('RESTORE', KEYS[1], 1, 'invalid', 'REPLACE', 'FREQ', 255).err or ''
-- The server checks the ACL before it checks the payload, and whether it accepts writes.
for _, word in ipairs({'payload', 'OOM', 'READONLY', 'MISCONF', 'NOREPLICAS'}) do
  if string.find(why, word, 1, true) then return 1 end
end
return 0
