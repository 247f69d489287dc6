-- Helpers for the read/write lock scripts (shared_*.lua). Scripts for a single lock start with these keys:
-- KEYS 1 exclusive holder: '<w|u>:<operation>:<owner>'. Another format is a newer version's, and counts as a writer.
--      2 readers: owner -> expiry in server microseconds
--      3 operations: reader -> latest operation number; 'writing' -> present if a writer was granted;
--        'turn' -> readers queued up to this score go before the next writer
--      4 fencing counters  5 reader queue  6 writer queue  7 heartbeats of both queues
-- Modes: r read, u upgradeable, w write. A waiter is '<client>:<number>:<mode, or x = upgrade>:<s|p>'.
-- Scripts that raise the fencing counter take its index as the last ARGV.
local exclusive, readers, operations, fence = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local reader_queue, writer_queue, beats = KEYS[5], KEYS[6], KEYS[7]
local now = micros()
local strength = {r = 1, u = 2, w = 3}

-- Extends a key's TTL to at least `ms`.
local function keep(key, ms)
  if redis.call('PTTL', key) < tonumber(ms) then redis.call('PEXPIRE', key, ms) end
end

-- Removes expired readers. Each reader has a separate expiry.
local function expire_readers()
  for _, owner in ipairs(redis.call('ZRANGEBYSCORE', readers, '-inf', text(now))) do
    redis.call('ZREM', readers, owner)
    redis.call('ZREM', operations, owner)
  end
end

-- Returns the mode, operation number and owner of the writer or upgradeable holder.
local function exclusive_holder()
  local value = redis.call('GET', exclusive)
  if not value then return nil end
  local mode, op, owner = string.match(value, '^([uw]):(%d+):(q1%..*)$')
  if not mode then return 'w', 0, value end
  return mode, tonumber(op), owner
end

-- Returns an owner's mode and operation number, or nil if it does not hold the lock.
local function held_mode(owner)
  local mode, op, holder = exclusive_holder()
  if mode and holder == owner then return mode, op end
  if redis.call('ZSCORE', readers, owner) then
    return 'r', tonumber(redis.call('ZSCORE', operations, owner) or '0')
  end
  return nil
end

-- Removes an owner. Returns the mode that it held.
local function drop(owner)
  local mode = held_mode(owner)
  if mode == 'r' then
    redis.call('ZREM', readers, owner)
    redis.call('ZREM', operations, owner)
  elseif mode then
    redis.call('DEL', exclusive)
  end
  return mode
end

-- Stores an owner in `mode`, replacing its previous mode.
local function grant(owner, mode, op, ttl_ms)
  drop(owner)
  ttl_ms = math.max(1, tonumber(ttl_ms))
  if mode == 'r' then
    redis.call('ZADD', readers, text(now + ttl_ms * 1000), owner)
    redis.call('ZADD', operations, text(op), owner)
    -- Both sets outlive the reader, so that expire_readers finds it and removes it from both.
    keep(readers, ttl_ms + 1000)
    keep(operations, ttl_ms + 1000)
  else
    redis.call('SET', exclusive, mode .. ':' .. text(op) .. ':' .. owner, 'PX', text(ttl_ms))
    if mode == 'w' then
      redis.call('ZADD', operations, '1', 'writing')
      keep(operations, ttl_ms + 1000)
    end
  end
end

-- Returns an owner's remaining TTL in milliseconds, rounded up.
local function left_ms(owner, mode)
  if mode == 'r' then return math.ceil((tonumber(redis.call('ZSCORE', readers, owner)) - now) / 1000) end
  return redis.call('PTTL', exclusive)
end

-- Gives the readers that are waiting now priority over the next writer.
local function begin_turn()
  local last = redis.call('ZRANGE', reader_queue, -1, -1, 'WITHSCORES')[2]
  if last then
    redis.call('ZADD', operations, text(math.max(now, tonumber(last))), 'turn')
    keep(operations, redis.call('PTTL', reader_queue))
  end
end

-- Starts the readers' turn if a writer has released, downgraded or expired, and returns whether it did. `missed` is
-- true if a writer has finished that this node never granted.
local function turn_over(missed)
  local wrote = exclusive_holder() ~= 'w' and redis.call('ZREM', operations, 'writing') == 1
  if wrote or missed then begin_turn() end
  return wrote or missed
end

local function turn()
  return tonumber(redis.call('ZSCORE', operations, 'turn') or '-1')
end

local function kind_of(waiter)
  return string.match(waiter, ':(%a):%a$')
end

local function is_alive(waiter)
  local beat = redis.call('ZSCORE', beats, waiter)
  return beat and tonumber(beat) >= now
end

-- Returns true if a live writer is waiting, which blocks new readers.
local function writer_waits()
  local from = 0
  while true do
    local page = redis.call('ZRANGE', writer_queue, from, from + 15)
    for _, waiter in ipairs(page) do
      if kind_of(waiter) ~= 'u' and is_alive(waiter) then return true end
    end
    if #page < 16 then return false end
    from = from + 16
  end
end

-- Returns true if a waiting reader has priority over the next writer.
local function reader_first()
  local head = live_head(reader_queue, beats, now)
  return head and tonumber(redis.call('ZSCORE', reader_queue, head)) <= turn()
end

-- Notifies a waiter. If its client has disconnected, removes it and returns false.
local function tell(queue, waiter, channels)
  if call(waiter, channels) then return true end
  leave(queue, beats, waiter)
  return false
end

-- Notifies the waiters that can acquire the lock now. `ended` is true if a writer has just finished or stopped waiting.
-- Only then are all readers notified, so that admitting n readers does not take n * n commands. `undone` is true after
-- the rollback of an upgrade, which retries automatically and would otherwise notify itself in a loop.
local function call_next(ended, channels, undone)
  local taken = exclusive_holder()
  if taken == 'w' then return end
  local blocked, reading = writer_waits(), false
  if ended then
    local last = blocked and text(turn()) or '+inf'
    for _, waiter in ipairs(redis.call('ZRANGEBYSCORE', reader_queue, '-inf', last)) do
      reading = is_alive(waiter) and tell(reader_queue, waiter, channels) or reading
    end
  elseif blocked then
    reading = reader_first()
  else
    local first = live_head(reader_queue, beats, now)
    reading = first and tell(reader_queue, first, channels)
  end
  reading = reading or redis.call('ZCARD', readers) > 0
  local head = live_head(writer_queue, beats, now)
  while head do
    local kind, may = kind_of(head), not taken
    if kind == 'w' then may = not taken and not reading end
    if kind == 'x' then may = not reading and not undone end
    if not may or tell(writer_queue, head, channels) then return end
    head = live_head(writer_queue, beats, now)
  end
end

