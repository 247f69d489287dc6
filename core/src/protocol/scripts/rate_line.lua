-- Keeps the callers that wait for a rate in a line. The line only decides who is next and when to return. It never
-- allows a start: rate_slots.lua, which precedes this file, has that rule and the other keys and actions.
-- KEYS 3 line: caller -> order  4 places: caller -> GRACE_MS after it is due  5 groups: group or family -> last order
-- ARGV 'ask', 'take': 4 caller  5 group ('' = a plain call)  6 longest delay in ms for which it stays in line
--                     7 ms after which it asks again at the latest
--      'leave': 4 caller  5 group
-- -> 'take': {0, slot, stored time} if granted  'ask': {0} if the caller is next  otherwise {ms to wait}  'leave': {}
local LATE_MS, GRACE_MS = 250, 5000
local beats, groups = KEYS[4], KEYS[5]

-- The line has two parts. The *front* has negative scores: plain calls in their order, and one job. The other jobs follow
-- in *rounds* of ROUND scores. A round has one job of each group, and admits NEW_MAX new groups of each *family*, which
-- are the groups whose names differ only after the last colon. Round zero has up to NEW_MAX jobs that found a lock busy
-- at their turn. Each rule has a test in core/tests/api/locks/rate_line.rs.
local FRONT, ROUND, NEW_MAX = -1000000000000000, 1000000, 16

local function score_in(key, member) return tonumber(redis.call('ZSCORE', key, member) or 0) end

local function family_of(group) return string.match(group, '^.*:') end

if action == 'leave' then
  local order = score_in(line, ARGV[4])
  if order >= ROUND then
    -- A job that leaves before its turn returns that turn to its group and its family.
    redis.call('ZADD', groups, 'XX', 'INCR', text(-ROUND), ARGV[5])
    redis.call('ZADD', groups, 'XX', 'INCR', text(-ROUND / NEW_MAX), family_of(ARGV[5]))
  end
  if order >= ROUND or ARGV[5] == '' then redis.call('ZREM', beats, ARGV[4]) end
  -- A job whose turn has come keeps its entry in `beats`, with which it can soon return to round zero.
  redis.call('ZREM', line, ARGV[4])
  local old = redis.call('ZRANGEBYSCORE', beats, 0, text(now - DELAY_MAX_MS * 1000), 'LIMIT', 0, 2)
  for _, member in ipairs(old) do leave(line, beats, member) end
  return {}
end

local function due_at(member) return score_in(beats, member) - GRACE_MS * 1000 end

local function first_from(score) return redis.call('ZRANGEBYSCORE', line, text(score), '+inf', 'LIMIT', 0, 1)[1] end

-- Returns the place and the score behind all callers whose score is below `to`. That score is at least `from`.
local function behind(from, to)
  local follower = first_from(to)
  local place = follower and redis.call('ZRANK', line, follower) or redis.call('ZCARD', line)
  local last = place > 0 and redis.call('ZRANGE', line, place - 1, place - 1, 'WITHSCORES')[2]
  return place, math.max(from, last and last + 1 or from)
end

-- Returns the place and the score of a new plain call. Puts the next job behind it, unless the front has a job.
local function place_of_call()
  local place, order = behind(FRONT + 1, 0)
  local job, mark = first_from(0), redis.call('ZSCORE', groups, '') or '-1'
  if job and not redis.call('ZRANGEBYSCORE', line, mark, mark, 'LIMIT', 0, 1)[1] then
    redis.call('ZADD', line, text(order + 1), job)
    redis.call('ZADD', groups, text(order + 1), '')
    keep(groups, redis.call('PTTL', line))
  end
  return place, order
end

-- Returns the place and the score of a new job, and the new score of its family if its group is new.
local function place_of_job(group)
  local job = first_from(ROUND)
  -- Without a waiting job, the rounds resume after the latest one, so that no group has to wait for its earlier jobs.
  local latest = not job and redis.call('ZRANGE', groups, -1, -1, 'WITHSCORES')[2]
  local from = job and score_in(line, job) or math.max(now, tonumber(latest or 0))
  from = from - from % ROUND + ROUND
  local served = redis.call('ZRANGEBYSCORE', groups, 0, text(from - 1), 'LIMIT', 0, 3)
  if served[1] then redis.call('ZREM', groups, unpack(served)) end
  local last = score_in(groups, group)
  local entry = last < from and math.max(from, score_in(groups, family_of(group)) + ROUND / NEW_MAX)
  from = entry or last + ROUND
  from = from - from % ROUND
  local place, order = behind(from, from + ROUND)
  return place, order, entry
end

local caller, group, paused = ARGV[4], ARGV[5], paused_ms() * 1000
-- The server may have evicted the list of periods.
if paused > 0 then list_pause(ms(paused)) end
local idle = math.min(now - free_at(0), paused > 0 and -paused or now)
local head = redis.call('ZRANGE', line, 0, 0)[1]
local rank = head and redis.call('ZRANK', line, caller)
if rank then
  -- Slow workers return all callers late. A caller is absent only if another that was due much later has returned.
  local horizon = math.min(due_at(caller), now) - GRACE_MS * 1000
  for _ = 1, math.min(rank, STEPS_MAX) do
    if due_at(head) >= horizon then break end
    leave(line, beats, head)
    head, rank = redis.call('ZRANGE', line, 0, 0)[1], rank - 1
  end
elseif head and idle >= 0 and now - due_at(head) > IDLE_MS * 1000 then
  -- A start is unused although the line is overdue, as after a purge.
  redis.call('DEL', line, beats, groups)
  head = nil
end

local place, order, entry = rank or 0, FRONT, nil
local has_turn = rank or head and score_in(beats, caller) > now - GRACE_MS * 1000
if not rank and (head or idle < 0) then
  if group == '' then
    place, order = place_of_call()
  else
    if has_turn then place, order = behind(0, ROUND) end
    if not has_turn or order >= NEW_MAX then place, order, entry = place_of_job(group) end
  end
end
-- Aim 1% late, so that one late start does not make all later callers return too early.
local delay = math.max(place > 0 and free_at(place % limit) - now or -idle, paused)
delay = ms(delay + math.floor(place / limit) * period * 1.01)
-- A free slot waits only for a front that is due about now. Even that front may turn out not to need it.
if idle >= 0 and delay > 0 then delay = math.abs(now - due_at(head)) > LATE_MS * 1000 and 0 or math.min(delay, IDLE_MS) end

local slot, retry_ms = nil, nil
if delay == 0 and action == 'take' then slot, retry_ms = free_slot() end
delay = retry_ms or delay
if slot or delay > tonumber(ARGV[6]) then
  if has_turn then leave(line, beats, caller) end
  return slot and record(slot, now) or {delay}
end
-- The first capped delay depends on the place, so that a backlog does not return together. Multiples of the golden ratio
-- spread any number of places evenly.
local longest = math.min(tonumber(ARGV[7]), DELAY_MAX_MS)
if delay > longest then delay = math.ceil(longest * (rank and 1 or 1 - place * 0.618034 % 1 * 0.9)) end
if delay == 0 then
  -- A job that may now acquire its locks goes to the very front.
  redis.call('ZADD', line, text(FRONT), caller)
elseif not rank then
  redis.call('ZADD', line, text(order), caller)
  if order >= ROUND then redis.call('ZADD', groups, text(order), group) end
  if entry then redis.call('ZADD', groups, text(entry), family_of(group)) end
end
redis.call('ZADD', beats, text(now + (delay + GRACE_MS) * 1000), caller)
keep(line, delay + GRACE_MS)
keep(beats, delay + GRACE_MS)
keep(groups, delay + GRACE_MS)
return {delay}
