-- Allows at most `limit` starts in any period, and none during a pause. Each start occupies a numbered slot for one
-- period. The script continues in rate_line.lua, which has the actions of callers that may have to wait.
-- KEYS 1 periods: period -> limit  2 starts: slot -> time of its last start  3 to 5 see rate_line.lua
--      6 pause: exists while no start is allowed
--      7 fencing counters, if the server can evict: they keep a copy of each occupied slot and the pause (see copies.lua)
-- ARGV 1 action  2 period in ms  3 limit
--      'copy': 4 slot
--      'undo': 4 slot  5 the time that was stored for it  6 ms for which other nodes have the slot
--      'pause': 4 ms
-- -> 'copy': {0, slot, stored time} if granted, {} if paused, otherwise {ms until the slot is free}
--    'read': {starts in this period, callers in line, ms of pause}  'periods': {period, limit, ...}
--    'resume': {ms of pause that were left}  'undo', 'pause': {}
local IDLE_MS, DELAY_MAX_MS, STEPS_MAX = 2000, 900000, 100
local periods, starts, line, pause, fence = KEYS[1], KEYS[2], KEYS[3], KEYS[6], KEYS[7]
local action, per, limit, now = ARGV[1], ARGV[2] * 1000, tonumber(ARGV[3]), micros()
-- The margin allows for calls that reach their target sooner after their start than earlier calls did.
local period = per + math.min(per / 25, 1000000)

local function ms(duration) return math.max(math.ceil(duration / 1000), 0) end

local function keep(key, keep_ms)
  if redis.call('PTTL', key) < keep_ms then redis.call('PEXPIRE', key, text(keep_ms)) end
end

local function store(slot, at)
  redis.call('ZADD', starts, text(at), text(slot))
  redis.call('PEXPIRE', starts, text(ms(period) + IDLE_MS))
end

local function record(slot, at)
  store(slot, at)
  redis.call('ZADD', periods, ARGV[3], ARGV[2])
  keep(periods, ms(period) + IDLE_MS)
  if fence then update_copies(fence, starts .. ':' .. text(slot), ms(at + period - now)) end
  return {0, slot, at}
end

local has_restored = false

-- Returns the time of a slot's last start, or 0. Restores an evicted slot from its copy.
local function started(slot)
  local at = redis.call('ZSCORE', starts, text(slot))
  local left_ms = not at and fence and copy_left(fence, starts .. ':' .. text(slot))
  if not left_ms then return tonumber(at or 0) end
  at, has_restored = math.min(now + (left_ms + 1) * 1000 - period, now), true
  store(slot, at)
  return at
end

local function is_free(slot) return started(slot) + period <= now end

-- Returns the slot and the time of the start with this rank, or nil.
local function start_at(rank)
  local start = redis.call('ZRANGE', starts, rank, rank, 'WITHSCORES')
  if not start[1] then return nil end
  return tonumber(start[1]), tonumber(start[2])
end

-- Returns the time from which `place` + 1 starts are allowed, for a place below `limit`.
local function free_at(place)
  local _, at = start_at(place - limit)
  return at and at + period or 0
end

-- Returns a free slot. Fewer than `limit` slots must be occupied. If a short search finds none, returns nil and the
-- milliseconds after which to search again.
local function free_slot()
  local oldest, at = start_at(0)
  if oldest and at + period <= now then
    if oldest < limit then return oldest end
    -- The limit has been lowered.
    redis.call('ZREM', starts, text(oldest))
  end
  local slot = redis.call('ZCARD', starts) % limit
  if is_free(slot) then return slot end
  -- This node has missed or lost starts. The slot after the newest one is most likely free.
  slot = (start_at(-1) + 1) % limit
  if is_free(slot) then return slot end
  -- Each search tries other slots, so that every gap is eventually found.
  local stride = math.ceil(limit / STEPS_MAX)
  for step = 0, STEPS_MAX - 1 do
    slot = ((now + math.floor(now / 1000)) % stride + step * stride) % limit
    if is_free(slot) then return slot end
  end
  oldest, at = start_at(0)
  return nil, math.max(math.min(ms(at + period - now), has_restored and IDLE_MS or DELAY_MAX_MS), 1)
end

local function paused_ms() return math.max(redis.call('PTTL', pause), fence and copy_left(fence, pause) or 0, 0) end

-- Lists the period for as long as its pause lasts, so that an inspection or a break finds the pause.
local function list_pause(left_ms)
  if not redis.call('ZSCORE', periods, ARGV[2]) then redis.call('ZADD', periods, ARGV[3], ARGV[2]) end
  keep(periods, left_ms)
end

if action == 'copy' then
  if paused_ms() > 0 then return {} end
  local left_ms = ms(started(tonumber(ARGV[4])) + per - now)
  if left_ms > 0 then return {left_ms} end
  return record(tonumber(ARGV[4]), now)
elseif action == 'undo' then
  -- A late command must not free the slot of a later start.
  if started(tonumber(ARGV[4])) == tonumber(ARGV[5]) then record(tonumber(ARGV[4]), now + ARGV[6] * 1000 - period) end
  return {}
elseif action == 'pause' then
  if ARGV[4] == '0' then return {} end
  -- An expiry is rounded down to a millisecond.
  local left_ms = math.max(ARGV[4] + 1, paused_ms())
  redis.call('SET', pause, '1', 'PX', text(left_ms))
  if fence then update_copies(fence, pause, left_ms) end
  list_pause(left_ms)
  return {}
elseif action == 'resume' then
  local left_ms = paused_ms()
  redis.call('DEL', pause)
  if fence then redis.call('ZREM', fence, pause) end
  return {left_ms}
elseif action == 'periods' then
  local all = redis.call('ZRANGE', periods, 0, STEPS_MAX - 1, 'WITHSCORES')
  for at = 1, #all do all[at] = tonumber(all[at]) end
  return all
elseif action == 'read' then
  local first = redis.call('ZRANGEBYSCORE', starts, text(now - period + 1), '+inf', 'LIMIT', 0, 1)[1]
  local used = first and redis.call('ZCARD', starts) - redis.call('ZRANK', starts, first) or 0
  return {used, redis.call('ZCARD', line), paused_ms()}
end

