-- Checks the owners of a batch of leases, and makes their keys recently used. Changes no value and no expiry.
-- KEYS per lock: the lock, or for a read/write lock: exclusive holder  readers  operations
-- ARGV 1 '1' = the server may evict keys  then per lock: owner token
-- -> per lock: 1 held | 0 missing | 2 another owner
local said, locks = {}, #ARGV - 1

-- A read is enough for LRU and LFU, but LRM counts only writes. The ACL may deny PTTL.
local function rewrite(key)
  local left = ARGV[1] == '1' and redis.pcall('PTTL', key)
  if type(left) == 'number' and left > 0 then redis.pcall('PEXPIRE', key, left) end
end

for lock = 1, locks do
  local token = ARGV[1 + lock]
  if #KEYS == locks then
    local value = redis.pcall('GET', KEYS[lock])
    -- The redlock drop-in appends '+' if another process extends the lock.
    if value == token or value == token .. '+' then
      rewrite(KEYS[lock])
      said[lock] = 1
    else
      said[lock] = value and 2 or 0
    end
  else
    local exclusive, readers, operations = KEYS[3 * lock - 2], KEYS[3 * lock - 1], KEYS[3 * lock]
    local is_exclusive = string.match(redis.call('GET', exclusive) or '', '^[uw]:%d+:(.*)$') == token
    if is_exclusive or redis.call('ZSCORE', readers, token) then
      redis.call('ZSCORE', operations, token)
      rewrite(is_exclusive and exclusive or readers)
      rewrite(operations)
      said[lock] = 1
    else
      said[lock] = 0
    end
  end
end
return said
