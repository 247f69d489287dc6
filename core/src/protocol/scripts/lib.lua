-- Shared by every script: numbers as text, fencing counters, the queue of waiters.

-- Fencing counters are the scores of one sorted set, so that plain commands can raise them, many at once.
local function counter_at(fence, counter)
  return tonumber(redis.call('ZSCORE', fence, counter) or '0')
end

-- Lua has doubles only and would print 1.79e15 in short.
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

-- The next token of all locks whose counters stand in `counters` from `first` on, and '' without a proposal. It is
-- past every one of these counters, and at the proposal where that is larger, so that nodes whose counters differ
-- agree. A proposal too far in the future is cut. `passed` is a time that is over here, if one is known.
local function next_token(fence, counters, first, proposed, passed)
  if proposed == '' then return '' end
  local token, proposal, latest = 0, tonumber(proposed), (passed or 0) + 1000000
  if proposal > latest then latest = micros() + 1000000 end
  if proposal > 0 and proposal <= latest then
    -- Most often it is past every counter, which one command for each can tell.
    local raised = 0
    for at = first, #counters do
      -- Redis 6.0 rejects GT. The commands below work there, and raise any other error again.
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

-- Tells who holds a key: {0, 'held' | 'newer' | 'foreign', remaining ms, place, score, which lock}.
local function refusal(lock, value, place, score, at)
  local kind = 'held'
  if string.sub(value, 1, 3) ~= 'q1.' then kind = string.match(value, '^q%d+%.') and 'newer' or 'foreign' end
  local left = redis.pcall('PTTL', lock)
  if type(left) ~= 'number' then left = -1 end
  return {0, kind, left, place or -1, score, at}
end

-- The first eight of a queue with their scores. Where there are fewer, that is all of it.
local function front_of(queue) return redis.call('ZRANGE', queue, 0, 7, 'WITHSCORES') end

-- Enters a queue, with an old score if there is one, or renews the place there. Gives the score and the place, from 0.
-- `front` is what `front_of` tells, where the caller has asked: each command in a script costs more than a short loop.
local function enter(queue, beats, waiter, beat_ms, old, now, front)
  front = front or front_of(queue)
  local at = 1
  while front[at] and front[at] ~= waiter do at = at + 2 end
  local score, last, place = front[at + 1], front[#front], (at - 1) / 2
  if not score and #front == 16 then
    score, last, place = redis.call('ZSCORE', queue, waiter), redis.call('ZRANGE', queue, -1, -1, 'WITHSCORES')[2], nil
  end
  if not score then
    score = old
    if old == '' then score = math.max(now, (tonumber(last) or 0) + 1) else place = nil end
    redis.call('ZADD', queue, text(tonumber(score)), waiter)
  end
  redis.call('ZADD', beats, text(now + beat_ms * 1000), waiter)
  -- Both are kept for a second longer than the beat. Not every poll has to write that.
  if not last or redis.call('PTTL', queue) < beat_ms + 500 then
    redis.call('PEXPIRE', queue, beat_ms + 1000)
    redis.call('PEXPIRE', beats, beat_ms + 1000)
  end
  return text(tonumber(score)), place or redis.call('ZRANK', queue, waiter)
end

-- Leaves a queue. Gives 1 if the waiter was there, else 0.
local function leave(queue, beats, waiter)
  redis.call('ZREM', beats, waiter)
  return redis.call('ZREM', queue, waiter)
end

-- Removes waiters that stopped polling. Gives the first that lives, and until when it counts as alive. `head` is the
-- first of all, if that is known.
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

-- Calls a waiter, '<client>:<number>:<s|p>': s listens on its client's channel, p polls only. Gives false where
-- nobody is on the channel: the client is gone. A caller that may not publish (`channels` is '' then) cannot know,
-- and those who listen poll now and then, too. Whoever stands there in another form is of a newer version, and keeps
-- its place for as long as it polls.
local function call(waiter, channels)
  local ear = string.sub(waiter, -2)
  if channels == '' or ear == ':p' then return true end
  local heard = redis.pcall('PUBLISH', channels .. string.match(waiter, '^[^:]*'), waiter)
  return ear ~= ':s' or type(heard) == 'table' or heard > 0
end

-- Tells the first waiter that the lock is free.
local function wake(queue, beats, channels)
  while true do
    local head = redis.call('ZRANGE', queue, 0, 0)[1]
    if not head or call(head, channels) then return end
    leave(queue, beats, head)
  end
end
