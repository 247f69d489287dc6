-- Takes back an adoption that found no majority: the old owner has its locks again, their time unchanged. Where the
-- ticket's work is done meanwhile, or a newer version has marked it in its own way, nobody has them.
-- KEYS 1 spent mark  2 tombstone of the new owner  3 adopter  4 worker lock  from 5: locks
-- ARGV 1 old token  2 new token  3 tombstone ms or '0'
-- -> 1 all swapped back or deleted | 0 some or all are not there | 2 some held by another
local done, other = 0, false
-- An adopt may still arrive late, also where another copy of it was run.
if ARGV[3] ~= '0' then redis.call('SET', KEYS[2], '1', 'PX', ARGV[3]) end
local mark = redis.call('GET', KEYS[1])
local spent = mark and mark ~= 'seen' and mark ~= 'taken'
if redis.call('GET', KEYS[4]) == ARGV[2] then redis.call('DEL', KEYS[4]) end
for lock = 5, #KEYS do
  local value = redis.call('GET', KEYS[lock])
  if value == ARGV[2] then
    done = done + 1
    if spent then
      redis.call('DEL', KEYS[lock])
    else
      redis.call('SET', KEYS[lock], ARGV[1], 'KEEPTTL')
    end
  elseif value then
    other = true
  end
end
if done > 0 and not spent then
  redis.call('SET', KEYS[1], 'seen', 'XX', 'KEEPTTL')
  redis.call('DEL', KEYS[3])
end
if done == #KEYS - 4 then return 1 end
if other then return 2 end
return 0
