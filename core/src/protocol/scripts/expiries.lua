-- Stores a lock's expiry record or forwarding record, unless a worker has already adopted the publisher's ticket.
-- KEYS 1 lock, or the seat of a read/write lock  2 record
-- ARGV 1 the publisher's owner token  2 number of expired tickets, or '' = keep the stored number  3 the record's ttl_ms
-- -> {}
local owner = redis.call('GET', KEYS[1]) or ''
if (string.match(owner, '^[uw]:%d+:(.*)$') or owner) == ARGV[1] then
  local count = ARGV[2] ~= '' and ARGV[2] or redis.call('GET', KEYS[2]) or '0'
  -- A full server accepts the SET only after another write (see memory.lua).
  redis.call('DEL', KEYS[2])
  redis.call('SET', KEYS[2], count, 'PX', ARGV[3])
end
return {}
