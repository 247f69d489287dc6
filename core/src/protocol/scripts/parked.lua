-- Records how many jobs one worker has parked until a lock is free. Only listings read the counts.
-- KEYS 1 sorted set: '<worker> <jobs>' -> expiry in server milliseconds
-- ARGV 1 worker  2 jobs
-- -> {}
local KEEP_MS = 6000
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local entries = redis.call('ZRANGE', KEYS[1], 0, -1, 'WITHSCORES')
for at = 1, #entries, 2 do
  if tonumber(entries[at + 1]) < now or string.match(entries[at], '^[^ ]*') == ARGV[1] then
    redis.call('ZREM', KEYS[1], entries[at])
  end
end
if ARGV[2] ~= '0' then
  redis.call('ZADD', KEYS[1], string.format('%.0f', now + KEEP_MS), ARGV[1] .. ' ' .. ARGV[2])
  redis.call('PEXPIRE', KEYS[1], KEEP_MS)
end
return {}
