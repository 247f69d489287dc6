-- Takes n locks on this node if all of them are free, or none.
-- KEYS 1 fence  2 tombstone  n locks  q queues  q beats
-- ARGV 1 token  2 ttl_ms  3 proposed token, '' = no fencing  4 which waiters go first: '' = none, '1' = all,
--      otherwise those with a smaller score  5 channels  6 n  7 q  8 '1' = EXISTS may be asked
--      from 9: counters, each once
-- -> token granted, the common case as bare text | {1, token} granted | {2, token} already mine
--    | {0, kind, remaining ms, place, score, which lock}
local function queue_ahead()
  for queue = 3 + n, ARGV[4] ~= '' and 2 + n + q or 0 do
    if has_waiter_before(KEYS[queue], KEYS[queue + q], ARGV[4] ~= '1' and ARGV[4]) then return queue end
  end
end
local mine = 0
for lock = 1, n do
  local value = redis.call('GET', KEYS[2 + lock])
  if value == ARGV[1] then
    mine = mine + 1
  elseif value then
    return refusal(KEYS[2 + lock], value, queue_ahead() and 1 or -1, '', lock - 1)
  end
end
if mine < n then
  -- Its release came first, on another connection: taking the keys now would leave them behind.
  if redis.call('GET', KEYS[2]) then return {0, 'buried', -1, -1, ''} end
  local queue = queue_ahead()
  if queue then
    wake(KEYS[queue], KEYS[queue + q], ARGV[5])
    return {0, 'queued', -1, -1, '', queue - 3 - n}
  end
end
-- The token comes first: a script that fails on a counter must not leave keys behind. Where the keys are the caller's
-- already, it is not known whether they were counted when they were set, so they are counted now.
local token = next_token(KEYS[1], ARGV, 9, ARGV[3])
if mine == n then return {2, token} end
for lock = 1, n do redis.call('SET', KEYS[2 + lock], ARGV[1], 'PX', ARGV[2]) end
return {1, token}
