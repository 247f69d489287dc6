-- Removes a waiter of a read/write lock, and notifies the waiters that can now proceed.
-- KEYS 1-7 see shared.lua
-- ARGV 1 waiter  2 channel prefix
-- -> 1 removed | 0 was not queued
expire_readers()
local queue = writer_queue
if kind_of(ARGV[1]) == 'r' then queue = reader_queue end
local gone = leave(queue, beats, ARGV[1])
local unblocks = queue == writer_queue and kind_of(ARGV[1]) ~= 'u' and not writer_waits()
call_next(turn_over() or unblocks, ARGV[2])
return gone
