-- Rolls back the adoption of a read/write lock that missed a majority. Restores the old owner with the remaining TTL.
-- If the ticket is spent or has a newer version's mark, only removes the new owner.
-- KEYS 1-7 see shared.lua  8 ticket mark  9 new owner's tombstone  10 adopter  11 worker lock
-- ARGV 1 old owner  2 new owner  3 tombstone ms or '0'
-- -> 1 restored or removed | 0 not held
-- The tombstone is set in either case, because a copy of the adopt command may still arrive.
if ARGV[3] ~= '0' then redis.call('SET', KEYS[9], '1', 'PX', ARGV[3]) end
if redis.call('GET', KEYS[11]) == ARGV[2] then redis.call('DEL', KEYS[11]) end
expire_readers()
local mine, done = held_mode(ARGV[2])
if not mine then return 0 end
local left = left_ms(ARGV[2], mine)
drop(ARGV[2])
local mark = redis.call('GET', KEYS[8])
if not mark or mark == 'seen' or mark == 'taken' then
  grant(ARGV[1], mine, done, left)
  redis.call('SET', KEYS[8], 'seen', 'XX', 'KEEPTTL')
  redis.call('DEL', KEYS[10])
end
return 1
