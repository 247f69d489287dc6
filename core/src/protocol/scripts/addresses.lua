-- Records the address by which a waiting client knows this server. Only the health check reads the addresses.
-- KEYS 1 sorted set: address -> expiry in server milliseconds
-- ARGV 1 address
-- -> {}
local KEEP_MS = 300000
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local entries = redis.call('ZRANGE', KEYS[1], 0, -1, 'WITHSCORES')
for at = 1, #entries, 2 do
  if tonumber(entries[at + 1]) < now then redis.call('ZREM', KEYS[1], entries[at]) end
end
redis.call('ZADD', KEYS[1], string.format('%.0f', now + KEEP_MS), ARGV[1])
redis.call('PEXPIRE', KEYS[1], KEEP_MS)
return {}
