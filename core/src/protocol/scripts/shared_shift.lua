-- Downgrades a holder of a read/write lock, or rolls back its upgrade. Keeps the remaining TTL.
-- KEYS 1-7 see shared.lua
-- ARGV 1 owner token  2 new mode  3 operation  4 '1' = rollback  5 notify, as in shared_release.lua  6 channel prefix
-- -> 1 changed | 0 not held | 2 a later operation ran, or the mode is already weaker
expire_readers()
local token, mode, op = ARGV[1], ARGV[2], tonumber(ARGV[3])
local mine, done = held_mode(token)
if not mine then
  if ARGV[5] == '2' then call_next(turn_over(true), ARGV[6]) end
  return 0
end
if done > op or strength[mine] < strength[mode] then return 2 end
local left = left_ms(token, mine)
grant(token, mode, op, left)
-- A failed upgrade never wrote, so it does not start the readers' turn.
if ARGV[4] == '1' then redis.call('ZREM', operations, 'writing') end
local ended = turn_over(ARGV[5] == '2' and mine ~= 'w')
if ARGV[5] ~= '0' then call_next(ended, ARGV[6], ARGV[4] == '1') end
return 1
