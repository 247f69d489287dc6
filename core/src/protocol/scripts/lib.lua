-- Helpers for fencing counters and waiter queues, prepended to most scripts. A queue is a sorted set scored by arrival
-- time. `beats` is a sorted set of the same waiters, scored by when their heartbeat expires. Times are in microseconds.

-- Returns a fencing counter. Counters are scores in the sorted set `fence`, so that one ZADD can raise several.
local function counter_at(fence, counter)
  return tonumber(redis.call('ZSCORE', fence, counter) or '0')
end

-- Formats an integer with all digits. Lua would write 1.79e15.
local function text(number)
  return string.format('%.0f', number)
end

local function micros()
  local time = redis.call('TIME')
  return tonumber(time[1]) * 1000000 + tonumber(time[2])
end

-- Raises a counter to at least `to`.
local function raise(fence, counter, to)
  local at = counter_at(fence, counter)
  if at >= to then return at end
  redis.call('ZADD', fence, text(to), counter)
  return to
end

-- Raises the counters listed in `counters` from index `first` on, and returns the new fencing token ('' = no fencing).
-- The token exceeds all these counters. It equals the proposal if possible, so that different nodes agree. Proposals
-- are capped at one second ahead of the server's clock. That clock never raises a token, because it may be the only one
-- that is wrong. Passing `now` saves a TIME call.
local function next_token(fence, counters, first, proposed, now)
  if proposed == '' then return '' end
  local token, proposal = 0, tonumber(proposed)
  if proposal > 1000000 then now = now or micros() end
  local latest = (now or 0) + 1000000
  if proposal > 0 and proposal <= latest then
    -- Usually the proposal exceeds every counter, which takes one command per counter.
    local raised = 0
    for at = first, #counters do
      -- Redis 6.0 rejects GT. The fallback below works there, and raises any other error again.
      if redis.pcall('ZADD', fence, 'GT', 'CH', proposed, counters[at]) ~= 1 then break end
      raised = raised + 1
    end
    if raised == #counters - first + 1 then return proposed end
  end
  for at = first, #counters do token = math.max(token, counter_at(fence, counters[at])) end
  token = token + 1
  token = math.max(token, math.min(proposal, latest))
  for at = first, #counters do redis.call('ZADD', fence, text(token), counters[at]) end
  return text(token)
end

-- Returns the refusal for a held key: {0, 'held' | 'newer' | 'foreign', remaining ms, waiters ahead, score, lock
-- index, holder}.
local function refusal(lock, value, place, score, at)
  local kind = 'held'
  if string.sub(value, 1, 3) ~= 'q1.' then kind = string.match(value, '^q%d+%.') and 'newer' or 'foreign' end
  local left = redis.pcall('PTTL', lock)
  if type(left) ~= 'number' then left = -1 end
  return {0, kind, left, place or -1, score, at or 0, value}
end

-- Returns the first eight waiters with their scores.
local function front_of(queue) return redis.call('ZRANGE', queue, 0, 7, 'WITHSCORES') end

-- Joins a queue, at the score `old` unless that is '', or refreshes the heartbeat. Returns the score and the 0-based
-- position. `front` is an optional result of front_of: scanning it is cheaper than another command.
local function enter(queue, beats, waiter, beat_ms, old, now, front)
  front = front or front_of(queue)
  local at = 1
  while front[at] and front[at] ~= waiter do at = at + 2 end
  -- In Lua 5.4, every quotient is a float, which Dragonfly would not return as an integer.
  local score, last, place = front[at + 1], front[#front], math.floor(at / 2)
  if not score and #front == 16 then
    score, last, place = redis.call('ZSCORE', queue, waiter), redis.call('ZRANGE', queue, -1, -1, 'WITHSCORES')[2], nil
  end
  if not score then
    score = old
    if old == '' then score = math.max(now, (tonumber(last) or 0) + 1) else place = nil end
    redis.call('ZADD', queue, text(tonumber(score)), waiter)
  end
  redis.call('ZADD', beats, text(now + beat_ms * 1000), waiter)
  -- Both keys outlive the heartbeat by up to a second, so not every poll has to extend them.
  if not last or redis.call('PTTL', queue) < beat_ms + 500 then
    redis.call('PEXPIRE', queue, beat_ms + 1000)
    redis.call('PEXPIRE', beats, beat_ms + 1000)
  end
  return text(tonumber(score)), place or redis.call('ZRANK', queue, waiter)
end

-- Removes a waiter. Returns 1 if it was queued, otherwise 0.
local function leave(queue, beats, waiter)
  redis.call('ZREM', beats, waiter)
  return redis.call('ZREM', queue, waiter)
end

-- Removes expired waiters from the front of a queue. Returns the first live waiter and its heartbeat expiry. `head` is
-- the current first waiter, if known.
local function live_head(queue, beats, now, head)
  while true do
    head = head or redis.call('ZRANGE', queue, 0, 0)[1]
    if not head then return nil end
    local beat = redis.call('ZSCORE', beats, head)
    if beat and tonumber(beat) >= now then return head, tonumber(beat) end
    leave(queue, beats, head)
    head = nil
  end
end

-- Returns true if a live waiter is in the queue; with `score`, only if that waiter has a smaller score.
local function has_waiter_before(queue, beats, score)
  local head = redis.call('EXISTS', queue) == 1 and live_head(queue, beats, micros())
  return head and (not score or tonumber(redis.call('ZSCORE', queue, head)) < tonumber(score))
end

-- Notifies a waiter, '<client>:<number>:<s|p>' (s = subscribed, p = polling). Returns false if a subscribed waiter's
-- client has disconnected. `channels` is '' if PUBLISH is denied; subscribed waiters also poll, so they still proceed.
-- A waiter in another format belongs to a newer version, and stays queued while it polls.
local function call(waiter, channels)
  local ear = string.sub(waiter, -2)
  if channels == '' or ear == ':p' then return true end
  local heard = redis.pcall('PUBLISH', channels .. string.match(waiter, '^[^:]*'), waiter)
  return ear ~= ':s' or type(heard) == 'table' or heard > 0
end

-- Notifies the first waiter, after removing those whose clients have disconnected.
local function wake(queue, beats, channels)
  while true do
    local head = redis.call('ZRANGE', queue, 0, 0)[1]
    if not head or call(head, channels) then return end
    leave(queue, beats, head)
  end
end
