-- Reads and updates the eviction record of a server that hides maxmemory. The record shows a new client for how long the
-- server has not evicted a key.
-- KEYS 1 record: '<evicted_keys> <Unix ms at which a client first recorded that count>'
-- ARGV 1 evicted_keys, or '' = only read  2 '1' = these evictions preceded every lock
-- -> {recorded count, ms since it was recorded}
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local count, since = string.match(redis.call('GET', KEYS[1]) or '', '^(%d+) (%d+)')
if not count then count, since = '0', now end
if ARGV[1] ~= '' and ARGV[1] ~= count then
  count, since = ARGV[1], ARGV[2] == '1' and count == '0' and 0 or now
  ignore_memory_limit(KEYS[1])
  redis.call('SET', KEYS[1], string.format('%s %.0f', count, since))
end
return {tonumber(count), math.max(now - since, 0)}
