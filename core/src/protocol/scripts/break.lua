-- Breaks a lock: replaces its owner with a placeholder in one step, and keeps the expiry. Leaves a key that has no
-- expiry, has more time left than the caller accepts, or belongs to a ticket, unchanged.
-- KEYS 1 the owner's tombstone  2 lock  3 the owner's ticket note
-- ARGV 1 owner token  2 placeholder  3 maximum remaining ms  4 tombstone ms
-- -> 1 replaced | 0 unchanged
ignore_memory_limit(KEYS[1])
if redis.call('GET', KEYS[3]) then return 0 end
local left = redis.call('PTTL', KEYS[2])
if left > tonumber(ARGV[3]) or left == -1 then return 0 end
redis.call('SET', KEYS[1], '1', 'PX', ARGV[4])
if redis.pcall('GET', KEYS[2]) ~= ARGV[1] then return 0 end
redis.call('SET', KEYS[2], ARGV[2], 'XX', 'KEEPTTL')
return 1
