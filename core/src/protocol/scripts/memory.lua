-- Lets the rest of the script write on a server that has reached maxmemory. Such a server rejects SET and ZADD only
-- until the script has called a write command, even one without an effect. `key` stays unchanged. Pass a key that is
-- usually missing, because the server's statistics count the invalid PEXPIRE as an error. Returns false if `key` is
-- certainly missing.
local function ignore_memory_limit(key)
  local may_exist = redis.pcall('GET', key)
  if may_exist then redis.pcall('PEXPIRE', key, 'invalid') else redis.pcall('DEL', key) end
  return may_exist
end

