-- Takes a lease over: swaps the old owner for the new one in all of its locks or in none, renews, and takes the next
-- token. If the new owner already has the locks, only registers it as the ticket's worker.
-- KEYS 1 fence  2 spent mark  3 tombstone of the new owner  4 adopter  5 worker lock  from 6: locks
-- ARGV 1 old token  2 new token  3 ttl_ms  4 proposed token, '' = no fencing  5 ms to remember the ticket
--      6 '1' = use the worker lock  7 '1' = also take free locks
--      from 8: counters, each once
-- -> {1, token} swapped | {2, token} already mine
--    | {0, 'missing' | 'spent' | 'newer' | kind, remaining ms, 1 = adopted, owner, which lock}
local mark, worker_lock = redis.call('GET', KEYS[2]), ARGV[6] == '1' and KEYS[5]
local n, mine, refused = #KEYS - 5, 0, ticket_refusal(mark, worker_lock, ARGV[2])
for lock = 1, n do
  if refused then break end
  local value = redis.call('GET', KEYS[5 + lock])
  if value == ARGV[2] then
    mine = mine + 1
  elseif not value then
    if ARGV[7] ~= '1' or mark == 'taken' then refused = {0, 'missing', -1, -1, '', lock - 1} end
  elseif value == ARGV[1] and mark == 'taken' then
    -- A taken ticket's old owner is here again only because a message of its publisher was run late.
    refused = {0, 'missing', -1, -1, '', lock - 1}
  elseif value ~= ARGV[1] then
    refused = refusal(KEYS[5 + lock], value, is_adopter(value, mark, KEYS[4]) and 1, value, lock - 1)
  end
end
if not refused and mine < n and redis.call('GET', KEYS[3]) then refused = {0, 'buried', -1, -1, ''} end
if refused then
  -- From now on its publisher's last renewal comes late.
  if not mark then redis.call('SET', KEYS[2], 'seen', 'PX', ARGV[5]) end
  return refused
end
-- The token comes first: a script that fails on a counter must not have swapped the owner.
local token = next_token(KEYS[1], ARGV, 8, ARGV[4])
take_ticket(KEYS[2], KEYS[4], worker_lock, ARGV[2], ARGV[3], ARGV[5])
if mine == n then return {2, token} end
for lock = 1, n do redis.call('SET', KEYS[5 + lock], ARGV[2], 'PX', ARGV[3]) end
return {1, token}
