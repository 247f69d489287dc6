-- Leaves a queue. If the lock is free, the next waiter is told. Where nobody leaves, a holder has given the lock back.
-- KEYS 1 lock  2 queue  3 beats
-- ARGV 1 waiter or ''  2 channels  3 if given, the next waiter is told in any case
-- -> 1 was there | 0 was not
local gone = leave(KEYS[2], KEYS[3], ARGV[1])
if ARGV[3] or redis.call('EXISTS', KEYS[1]) == 0 then wake(KEYS[2], KEYS[3], ARGV[2]) end
return gone
