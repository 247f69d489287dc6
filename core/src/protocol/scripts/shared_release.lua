-- Gives the lock back for one owner, and tells whoever is next.
-- KEYS 8 tombstone  9 spent mark; with a ticket: 10 adopter  11 worker lock (see ticket.lua)
-- ARGV 1 token  2 mode  3 operation  4 fencing token or '0'  5 tombstone ms or '0'  6 '1' = tell waiters,
--      '2' = and a writer is done, known here or not
--      7 waiter to put back or ''  8 its beat_ms  9 its score  10 spent mark ms or '0'
--      11 token of the owner before, whose ticket is spent, or ''  12 channels
-- -> 1 given back | 0 there was none
expire_readers()
local found, had = 0, drop(ARGV[1])
if had then
  found = 1
elseif ARGV[11] ~= '' then
  -- Another adopter took its try back here; the ticket's work is done now, and so is its owner's.
  drop(ARGV[11])
end
if ARGV[5] ~= '0' then redis.call('SET', KEYS[8], '1', 'PX', ARGV[5]) end
if ARGV[4] ~= '0' then raise(fence, ARGV[#ARGV], tonumber(ARGV[4])) end
if ARGV[10] ~= '0' then redis.call('SET', KEYS[9], 'spent', 'PX', ARGV[10]) end
if KEYS[10] and ARGV[10] ~= '0' then redis.call('DEL', KEYS[10]) end
if KEYS[11] and redis.call('GET', KEYS[11]) == ARGV[1] then
  redis.call('DEL', KEYS[11])
elseif KEYS[11] then
  -- Without the worker lock, this node cannot confirm that the mark precedes the next worker.
  found = 0
end
if ARGV[7] ~= '' and ARGV[6] ~= '0' then
  -- It had the home and not the others: that was no writer's turn.
  if found == 1 then redis.call('ZREM', operations, 'writing') end
  local queue = writer_queue
  if ARGV[2] == 'r' then queue = reader_queue end
  leave(queue, beats, ARGV[7])
  enter(queue, beats, ARGV[7], ARGV[8], ARGV[9], now)
  -- Whose turn began meanwhile was not told.
  if reader_first() then call_next(true, ARGV[12]) end
else
  local ended = turn_over(ARGV[6] == '2' and had ~= 'w')
  if ARGV[6] ~= '0' then call_next(ended, ARGV[12]) end
end
return found
