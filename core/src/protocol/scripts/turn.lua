-- Maintains the line of requeued jobs for one lock, and the mean time for which a job holds that lock. The value is
-- only a hint for when a job should return. It never grants the lock.
-- KEYS 1 the lock's turns
-- ARGV 1 'ask' | 'start' | 'end'  2 the job's turn number or 0; for 'end', the microseconds that it held the lock
--      3 how many jobs can hold the lock concurrently
-- -> 'ask': {turn number, position in the line, number of samples, mean microseconds, ms since a job last ended,
--    number of jobs that have left the line}
--    otherwise: {}
-- Value: 'issued started dropped samples mean ended seen'. `issued` is the last turn number, `started` advances by one
-- for each job that leaves the line, and turn numbers up to `dropped` are void. `ended` is when a job last released the
-- lock, and `seen` is when a job at the front of the line last appeared.
local ABSENT_MS, KEEP_MS, SAMPLES_MAX, SAMPLES_FAST = 5000, 300000, 32, 4
local action, number, limit = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3])
local stored = redis.call('GET', KEYS[1]) or ''
-- A number with 16 digits may be inexact as a double, here and in the bindings. Such a value is damaged.
if string.match(stored, '%d%d%d%d%d%d%d%d%d%d%d%d%d%d%d%d') then stored = '' end
local issued, started, dropped, samples, mean, ended, seen =
  string.match(stored, '^(%d+) (%d+) (%d+) (%d+) (%d+) (%d+) (%d+)')
-- A lock that no job has waited for stores nothing.
if not issued and action ~= 'ask' then return {} end
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
-- Numbers start at the current time, so that the numbers of an expired or lost line are void.
issued, started, dropped = tonumber(issued or now), tonumber(started or now), tonumber(dropped or now)
samples, mean = tonumber(samples or 0), tonumber(mean or 0)
ended, seen = math.min(tonumber(ended or now), now), math.min(tonumber(seen or now), now)
local reply = {}
if action == 'end' then
  samples = math.min(samples + 1, SAMPLES_MAX)
  -- A much shorter job lowers the mean quickly, because a mean that is too high leaves the lock unused.
  local weight = number < mean / 4 and math.min(samples, SAMPLES_FAST) or samples
  mean, ended = math.floor(mean + (number - mean) / weight), now
elseif action == 'start' then
  if number <= dropped or number > issued then return reply end
  if number - started <= limit then seen = now end
  started = math.min(started + 1, issued)
else
  -- Start a new line if this one is empty, or if the jobs at its front do not return, for example after a purge.
  if started >= issued or now - seen > ABSENT_MS then
    started, dropped, ended = issued, issued, now
  end
  if number <= dropped or number > issued then
    issued = issued + 1
    number = issued
  end
  local position = math.max(number - started, 1)
  if position <= limit then seen = now end
  reply = {number, position, samples, mean, now - ended, math.max(started - dropped, 0)}
end
local value = string.format('%.0f %.0f %.0f %.0f %.0f %.0f %.0f', issued, started, dropped, samples, mean, ended, seen)
-- Only a waiting job keeps the line alive.
local keep_ms = action == 'ask' and KEEP_MS or math.max(redis.call('PTTL', KEYS[1]), 1)
redis.call('SET', KEYS[1], value, 'PX', keep_ms)
return reply
