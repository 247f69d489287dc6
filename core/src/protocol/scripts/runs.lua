-- Changes and reads the run history of a schedule. The history never grants a lock.
-- KEYS 1 the history, a sorted set whose scores are due times
-- ARGV 1 the entry to add, or ''  2 its due time  3 the history's TTL in ms
--      4 the number of entries from which the entry is not added, or 0  5... the entries to delete
-- -> all entries
for i = 5, #ARGV do redis.call('ZREM', KEYS[1], ARGV[i]) end
local limit = tonumber(ARGV[4])
if ARGV[1] ~= '' and (limit == 0 or #redis.call('ZRANGE', KEYS[1], limit - 1, limit - 1) == 0) then
  redis.call('ZADD', KEYS[1], ARGV[2], ARGV[1])
  redis.call('PEXPIRE', KEYS[1], ARGV[3])
end
return redis.call('ZRANGE', KEYS[1], 0, -1)
