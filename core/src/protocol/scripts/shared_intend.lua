-- Registers a waiting writer without requesting the lock, which blocks new readers. An upgrade goes to the front.
-- KEYS 1-7 see shared.lua
-- ARGV 1 waiter  2 heartbeat ms, '0' = remove the waiter
-- -> 1 was already queued | 0 was not
if ARGV[2] == '0' then return leave(writer_queue, beats, ARGV[1]) end
local before = redis.call('ZSCORE', writer_queue, ARGV[1])
local first = ''
if kind_of(ARGV[1]) == 'x' then first = '0' end
enter(writer_queue, beats, ARGV[1], ARGV[2], first, now)
if before then return 1 end
return 0
