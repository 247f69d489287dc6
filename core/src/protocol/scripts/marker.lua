-- Keeps the marker by which a server that lost data is told from one that kept it.
-- KEYS 1 marker
-- ARGV 1 'look' | 'open' | 'guard' | 'admit'  2 run of the server, '?run' if it may be another by now, or ''  3 '1' it keeps all data, '0' it does not, ''
--      4 longest ttl in ms that anybody is known to use  5 id for a server seen without its data  6 id meant  7 ids
--      opened together, or '1' = others remember that the cluster was in use  8 longest ttl in ms that the client uses
--      9 format up to which it reads
-- -> {state, id, ms until it votes, longest ttl in ms, ids opened together, run or '-', 1 = a run that was replaced is
--     back, and the node does not vote, ttl in ms up to which votes count} | {'newer', format that it needs, or 0}
-- States: n new  b blank  l lost  g guarded  o open. The text is 'state id run ttl seen keeps ids[ was:runs]
-- told:since,ttl[ needs:format]': the runs that were replaced, latest first, by comma; the longest ttl told since then;
-- and what clients must be able to read. What a later version may write behind it stays as it is.
local function is_start(run)
  return string.match(run, '^start:(%d+)$')
end
local function is_same(one, other)
  -- Servers tell for how many seconds they run, so two readings of one start may be two apart.
  local start, start_now = is_start(one), is_start(other)
  if start and start_now then return math.abs(start - start_now) <= 2 end
  return one == other
end
-- `seen` of an open server. Clients of the first release put the time there when they look.
local FAR = 9999999999999
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local word, keeps_now, ttl_now, fresh = ARGV[1], ARGV[3], tonumber(ARGV[8]), ARGV[5]
local doubt, run_now = string.match(ARGV[2], '^(%??)(.*)$')
local text = redis.call('GET', KEYS[1])
local state, id, run, ttl, seen, keeps, with, more =
  string.match(text or '', '^([nblgo]) (%S+) (%S+) (%d+) (%d+) ([01]) (%S+)(.*)$')
local needs = tonumber(string.match(text or '', ' needs:(%d+)') or 0)
-- Every version begins with a letter and a blank.
if needs > tonumber(ARGV[9]) or not state and string.match(text or '', '^%a ') then return {'newer', needs} end
if not state then
  -- A text that is not one of ours: somebody was here.
  state, id, run, ttl, seen, keeps, with = text and 'l' or 'n', fresh, '-', 0, now, '0', '-'
end
local voted = state == 'o'
local was, later = string.match(more or '', '^ was:(%S+)(.*)$')
was, later = was or '', later or more or ''
local since, told, behind = string.match(later, '^ told:(%d+),(%d+)(.*)$')
-- A clock that was set back must not keep the node from voting, nor a ttl in mind, for as long.
since, later = math.min(tonumber(since or now), now), behind or later
ttl, seen = tonumber(ttl), tonumber(seen)
if not voted then seen = math.min(seen, now) end
-- What an older client told is in `ttl` alone.
told = (voted and seen < FAR) and ttl or tonumber(told or ttl)
local ttl_known, told_known = ttl, told
local function was_replaced(one)
  for old in string.gmatch(was, '[^,]+') do
    if is_same(old, one) then return true end
  end
  return false
end
local is_another = run_now ~= '' and not is_same(run, run_now)
-- A marker without a run takes any: the wrong one only makes the server look restarted. A start that is back is not the
-- server's but that of one of several proxies, and tells nothing.
if run ~= '-' and (doubt ~= '' or was_replaced(run_now) and is_start(run_now)) then is_another = false end
if is_another and run ~= '-' then
  -- The server was restarted, or another one took its place. What it acknowledged is all there only where it
  -- was kept so then and is now.
  if not (keeps == '1' and keeps_now == '1') then
    state = (state == 'n' or state == 'b') and 'n' or 'l'
    id, seen, with, since, told = fresh, now, '-', now, 0
  end
  if not was_replaced(run) then
    was = was == '' and run or run .. ',' .. was
    if select(2, string.gsub(was, ',', '')) > 6 then was = string.match(was, '^(.*),') end
  end
end
if is_another then run = run_now end
if keeps_now ~= '' then keeps = keeps_now end
local blank = state == 'n' or state == 'b'
if word == 'open' and id == ARGV[6] and blank then
  state, with = 'o', ARGV[7]
elseif word == 'guard' and id == ARGV[6] and state ~= 'o' then
  state = (blank and ARGV[7] ~= '1') and 'b' or 'g'
elseif word == 'admit' then
  state, with = 'o', '-'
end
local left = 0
if state ~= 'o' then
  -- A guarded node confirms renewals, so it must still remember their TTL after it votes again.
  ttl, told = math.max(ttl, tonumber(ARGV[4])), math.max(told, ttl_now)
  left = math.max(seen + ttl - now, 0)
  if left == 0 and (state == 'b' or state == 'g') then state, with = 'o', '-' end
end
if state == 'o' then
  if not voted then seen = FAR end
  ttl, told = math.max(ttl, ttl_now), math.max(told, ttl_now)
  -- `ttl` is the longest of two generations. What the first of them told has lived out when the second is so old.
  local ends = since + ttl * 1.02 + 1000
  if seen < FAR then
    -- Older clients are here. To see whether they still are costs each of them a write, which a full server refuses.
    ends = ends + 3600000
  elseif ttl_now < told then
    -- Left to a client that uses the longest, while there is one: so that is written down at any time.
    ends = ends + told / 2
  end
  if now >= ends then ttl, told, since, seen = told, ttl_now, now, FAR end
end
local text_now = string.format('%s %s %s %.0f %.0f %s %s', state, id, run, ttl, seen, keeps, with)
text_now = text_now .. (was ~= '' and ' was:' .. was or '') .. string.format(' told:%.0f,%.0f', since, told) .. later
if text_now ~= text then
  local set = redis.pcall('SET', KEYS[1], text_now)
  if set.err then
    local stance = '^(%S+ %S+ %S+) %d+ %d+ (%S+ %S+)'
    local whose, how = string.match(text or '', stance)
    local whose_now, how_now = string.match(text_now, stance)
    if state ~= 'o' or whose ~= whose_now or how ~= how_now then return set end
    -- A full server cannot learn of a ttl. Claims with one that is not written down do not count here; all else does.
    ttl, told = ttl_known, told_known
  end
end
local takes_turns = state ~= 'o' and was_replaced(run) and not is_start(run)
return {state, id, left, ttl, with, run, takes_turns and 1 or 0, told}
