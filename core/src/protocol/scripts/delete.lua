-- Gives locks back where that is all there is to do, on servers without a command for it.
-- KEYS locks; several are those of different owners, whose releases travel together
-- ARGV per lock: token
-- -> 1 deleted | 0 no key, or held by another; of several a list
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
-- The only write: after an error, nothing was deleted.
if own[1] then redis.call('DEL', unpack(own)) end
return said
