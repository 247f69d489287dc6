-- Detects which commands the ACL allows. Changes no data and sends no secret.
-- KEYS 1 a key that does not exist
-- ARGV 1 the client's wake-up channel
-- -> {TIME, fencing counters, queues, basic locking, PUBLISH}: 1 allowed | 0 denied
local function may(...)
  local reply = redis.pcall(...)
  if type(reply) ~= 'table' or not reply.err then return true end
  local why = string.lower(reply.err)
  -- Other errors, such as OOM or READONLY, are temporary states and do not mean that the command is denied.
  return not (string.find(why, 'perm', 1, true) or string.find(why, 'executing the script', 1, true)
    or string.find(why, 'acl', 1, true) or string.find(why, 'unknown', 1, true)
    or string.find(why, 'not support', 1, true) or string.find(why, 'not allowed from', 1, true))
end
local key = KEYS[1]
local locks = may('GET', key) and may('SET', key, 'x', 'XX', 'PX', 1) and may('PEXPIRE', key, 1)
  and may('DEL', key)
local time = may('TIME')
local fencing = may('ZSCORE', key, 'x') and may('ZADD', key, 'XX', 1, 'x')
local queue = time and fencing and may('EXISTS', key) and may('ZRANGE', key, 0, 0)
  and may('ZRANK', key, 'x') and may('ZREM', key, 'x') and may('PTTL', key)
local function flag(yes) if yes then return 1 end return 0 end
return {flag(time), flag(fencing), flag(queue), flag(locks), flag(may('PUBLISH', ARGV[1], ''))}
