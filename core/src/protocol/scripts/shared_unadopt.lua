-- Takes back an adoption that found no majority: the old owner stands again, its time unchanged.
-- Where the ticket's work is done meanwhile, or a newer version has marked it in its own way, nobody does.
-- KEYS 8 spent mark  9 tombstone of the new owner  10 adopter  11 worker lock
-- ARGV 1 old token  2 new token  3 tombstone ms or '0'
-- -> 1 swapped back or dropped | 0 no place
-- An adopt may still arrive late, also where another copy of it was run.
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
