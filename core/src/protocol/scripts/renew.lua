-- A cheaper extend.lua that only sets expiries, for servers without PEXPIRE GT.
-- KEYS locks
-- ARGV per lock: owner token  ttl_ms
-- -> per lock: 1 renewed | 0 missing | 2 another owner | 5 already expires later
local said = redis.call('MGET', unpack(KEYS))
for index = 1, #KEYS do
  local value, token = said[index], ARGV[2 * index - 1]
  if value == token then
    local lock, ttl_ms = KEYS[index], ARGV[2 * index]
    -- This renewal may arrive after a later one with a longer TTL: see sequence.lua.
    local left = redis.call('PTTL', lock)
    if left > tonumber(ttl_ms) then
      said[index] = 5
    else
      redis.call('PEXPIRE', lock, ttl_ms)
      said[index] = 1
    end
  elseif value then
    said[index] = 2
  else
    said[index] = 0
  end
end
return said
