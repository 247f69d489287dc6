-- Removes a waiter from a queue, and notifies the first waiter if the lock is free.
-- KEYS 1 lock  2 queue  3 heartbeats
-- ARGV 1 waiter, '' = only notify  2 channel prefix  3 if present, notify even if the lock is held
-- -> 1 removed | 0 was not queued
local gone = leave(KEYS[2], KEYS[3], ARGV[1])
if ARGV[3] or redis.call('EXISTS', KEYS[1]) == 0 then wake(KEYS[2], KEYS[3], ARGV[2]) end
return gone
