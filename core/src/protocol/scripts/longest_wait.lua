-- Returns how long the first waiter of a lock has waited.
-- KEYS queues
-- -> milliseconds, or -1 if the queues are empty
local time = redis.call('TIME')
local now, longest = tonumber(time[1]) * 1000000 + tonumber(time[2]), -1
for _, queue in ipairs(KEYS) do
  local since = redis.call('ZRANGE', queue, 0, 0, 'WITHSCORES')[2]
  if since then longest = math.max(longest, 0, math.floor((now - tonumber(since)) / 1000)) end
end
return longest
