-- Compare-and-delete, for servers without such a command. One call can release the locks of several owners.
-- KEYS locks
-- ARGV per lock: owner token
-- -> 1 deleted | 0 missing or another owner's; a list if there are several locks
if not ARGV[2] then
  if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end
  return 0
end
local said, own = redis.call('MGET', unpack(KEYS)), {}
for index = 1, #KEYS do
  if said[index] == ARGV[index] then
    said[index], own[#own + 1] = 1, KEYS[index]
  else
    said[index] = 0
  end
end
-- This is the only write, so an error means that nothing was deleted.
if own[1] then redis.call('DEL', unpack(own)) end
return said
