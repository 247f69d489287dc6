-- Maintains the line of requeued jobs for one lock, and the mean time for which a job holds that lock. The value is
-- only a hint for when a job should return. It never grants the lock.
-- KEYS 1 the lock's turns  from 2, for 'ask': keys that name the lock's holders, which are only read
-- ARGV 1 'ask' | 'start' | 'end'  2 the job's turn number or 0; for 'end', the microseconds that it held the lock
--      3 how many jobs can hold the lock concurrently  4 for 'ask': by how many ms the job returned late
--      5 for 'ask': how many holders in those keys leave room for the job
-- -> 'ask': {turn number, position in the line, number of samples, mean microseconds, ms since a job last ended,
--    number of jobs that have left the line, ms by which jobs return late, ms that a new job will be late,
--    number of jobs that started in this job's place, ms that the front may wait for the lock, `ended`}
--    otherwise: {}
-- Value: 'issued started dropped samples mean ended seen', and unless all are 0 ' late asked losses holders...'.
-- See "Turns" in docs/internals/wire-format.md.
local ABSENT_MS, QUIET_MS, KEEP_MS, SAMPLES_MAX, SAMPLES_FAST = 5000, 1000, 300000, 32, 4
local PATIENCE_MS, LOSSES_MAX, NO_HOLDERS = 500, 10, ' 0'
local action, number, limit = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3])
local stored = redis.call('GET', KEYS[1]) or ''
-- A number with 16 digits may be inexact as a double, here and in the bindings. Such a value is damaged.
if string.match(stored, '%d%d%d%d%d%d%d%d%d%d%d%d%d%d%d%d') then stored = '' end
local issued, started, dropped, samples, mean, ended, seen, rest =
  string.match(stored, '^(%d+) (%d+) (%d+) (%d+) (%d+) (%d+) (%d+)(.*)')
-- A lock that no job has waited for stores nothing.
if not issued and action ~= 'ask' then return {} end
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
-- Numbers start at the current time, so that the numbers of an expired or lost line are void.
issued, started, dropped = tonumber(issued or now), tonumber(started or now), tonumber(dropped or now)
samples, mean = tonumber(samples or 0), tonumber(mean or 0)
ended, seen = math.min(tonumber(ended or now), now), math.min(tonumber(seen or now), now)
local late, asked, losses, holders = string.match(rest or '', '^ (%d+) (%d+) (%d+)( %d.*)')
late, asked = tonumber(late or 0), seen + tonumber(asked or 0)
losses, holders = math.min(tonumber(losses or 0), LOSSES_MAX), holders or NO_HOLDERS

-- Returns true if the job could have had the lock since `holders` was stored, and the new value of `holders`. While the
-- stored holders that remain are enough to block the job, other changes do not count, and only those holders are kept.
local function compare_holders()
  local stored_set, stored_count = {}, 0
  for hash in string.gmatch(holders, '%d+') do
    if hash ~= '0' then stored_set[hash], stored_count = true, stored_count + 1 end
  end
  local all, remaining, remaining_count = '', '', 0
  for key = 2, #KEYS do
    local value = redis.pcall('GET', KEYS[key])
    -- The readers of a read/write lock are a sorted set.
    local owners = type(value) == 'table' and redis.pcall('ZRANGE', KEYS[key], 0, 255) or value and {value} or {}
    for _, owner in ipairs(owners) do
      local hash = 0
      for digit in string.gmatch(string.sub(owner, 1, 100), '%d') do hash = (hash * 31 + digit + 1) % 999999937 end
      hash = string.format('%.0f', math.max(hash, 1))
      all = all .. ' ' .. hash
      if stored_set[hash] then remaining, remaining_count = remaining .. ' ' .. hash, remaining_count + 1 end
    end
  end
  if remaining_count > tonumber(ARGV[5]) then return false, remaining end
  return stored_count > 0 and (remaining_count < stored_count or all ~= remaining), all == '' and NO_HOLDERS or all
end

-- Returns how long a job at the front may wait in its worker. The time doubles whenever the front loses the lock.
local function patience_ms()
  local ms = losses > 0 and PATIENCE_MS or 0
  for _ = 2, losses do ms = ms * 2 end
  return ms
end

local reply = {}
if action == 'end' then
  samples = math.min(samples + 1, SAMPLES_MAX)
  -- A much shorter job lowers the mean quickly, because a mean that is too high leaves the lock unused.
  local weight = number < mean / 4 and math.min(samples, SAMPLES_FAST) or samples
  mean, ended = math.floor(mean + (number - mean) / weight), now
elseif action == 'start' then
  if number <= dropped or number > issued then return reply end
  if number - started <= limit then seen = now end
  -- A shorter line needs less of the workers' time.
  late = math.floor(late - late / math.max(issued - started, 1))
  started, losses, holders = math.min(started + 1, issued), math.max(losses - 1, 0), NO_HOLDERS
else
  local own_late = tonumber(ARGV[4])
  -- Start a new line if this one is empty, or if the jobs at its front do not return, for example after a purge. They
  -- may only be stuck in the job queue, like the jobs that have returned, or behind a stream of new jobs.
  local overdue = now - seen - ABSENT_MS - patience_ms()
  if started >= issued then late, losses, holders = 0, 0, NO_HOLDERS end
  local is_absent, is_quiet = overdue > own_late, now - asked > QUIET_MS
  if number == 0 then is_absent = overdue > late and is_quiet end
  if started >= issued or is_absent then started, dropped, ended, overdue = issued, issued, now, 0 end
  if number <= dropped or number > issued then
    issued = issued + 1
    number = issued
  end
  late, asked = math.max(late, own_late), now
  local position = math.max(number - started, 1)
  if position <= limit then
    local has_lost, current = compare_holders()
    seen, holders = now, current
    -- The lock has changed hands, but no job from the line has started.
    if has_lost then losses = math.min(losses + 1, LOSSES_MAX) end
  end
  reply = {number, position, samples, mean, now - ended, math.max(started - dropped, 0), late,
    is_quiet and 0 or math.max(overdue, late), math.max(started + 1 - number, 0), position <= limit and patience_ms() or 0, ended}
end
local value = string.format('%.0f %.0f %.0f %.0f %.0f %.0f %.0f', issued, started, dropped, samples, mean, ended, seen)
rest = string.format(' %.0f %.0f %.0f', late, math.max(asked - seen, 0), losses) .. holders
if rest ~= ' 0 0 0 0' then value = value .. rest end
-- Only a waiting job keeps the line alive.
local keep_ms = action == 'ask' and KEEP_MS or math.max(redis.call('PTTL', KEYS[1]), 1)
redis.call('SET', KEYS[1], value, 'PX', keep_ms)
return reply
