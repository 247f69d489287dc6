-- Breaks one holder of a read/write lock: replaces it with a placeholder that has the same mode and expiry. Leaves a
-- ticket, and a holder with more time left than the caller accepts, unchanged.
-- KEYS 1-7 see shared.lua  8 the owner's tombstone  9 the owner's ticket note
-- ARGV 1 owner token  2 placeholder  3 maximum remaining ms  4 tombstone ms
-- -> 1 replaced | 0 unchanged
ignore_memory_limit(KEYS[8])
if redis.call('GET', KEYS[9]) then return 0 end
expire_readers()
local mode, op = held_mode(ARGV[1])
if mode and left_ms(ARGV[1], mode) > tonumber(ARGV[3]) then return 0 end
-- Without the tombstone, a reader that still has a majority would restore itself next to its placeholder.
redis.call('SET', KEYS[8], '1', 'PX', ARGV[4])
if not mode then return 0 end
if mode == 'r' then
  -- Add the placeholder first. An empty set would be deleted, together with its expiry.
  redis.call('ZADD', readers, redis.call('ZSCORE', readers, ARGV[1]), ARGV[2])
  redis.call('ZADD', operations, text(op), ARGV[2])
  drop(ARGV[1])
else
  redis.call('SET', exclusive, mode .. ':' .. text(op) .. ':' .. ARGV[2], 'XX', 'KEEPTTL')
end
return 1
