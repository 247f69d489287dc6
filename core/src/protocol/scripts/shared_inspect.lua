-- Lists the holders of a read/write lock. Of the readers, lists the 1,000 that expire first.
-- KEYS 1-7 see shared.lua
-- -> {waiters, then per holder: mode, owner, remaining ms}
local said = {redis.call('ZCARD', reader_queue) + redis.call('ZCARD', writer_queue)}
local function add(mode, owner, left)
  said[#said + 1], said[#said + 2], said[#said + 3] = mode, owner, left
end
local mode, _, owner = exclusive_holder()
if mode then add(mode, owner, redis.call('PTTL', exclusive)) end
for _, reader in ipairs(redis.call('ZRANGEBYSCORE', readers, '(' .. text(now), '+inf', 'LIMIT', 0, 1000)) do
  add('r', reader, left_ms(reader, 'r'))
end
return said
