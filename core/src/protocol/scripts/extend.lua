-- Renews many leases; one that is gone or another's stays as it is.
-- KEYS 1 fence  locks  sequence keys;
--      to set a missing key again, last: spent mark of the ticket to be, tombstone of the first owner
-- ARGV per lock: token  ttl_ms  fencing token or '0'  counter  sequence number or '0'
-- -> per lock: 1 renewed | 0 no key | 2 held by another | 3 set again | 4 renewed, and its counter could not be raised
--    | 5 already expires later | 6 superseded
-- Only a lease still valid may ask for a missing key. It is not set again where the ticket was seen
-- already, or the owner gave it back: then this came late, and another may have had the lock since.
local said, leases, fills_in = {}, #ARGV / 5, false
local sequences, last = sequence_keys(5, 1 + leases)
if #KEYS > last then
  fills_in = not redis.pcall('GET', KEYS[#KEYS - 1]) and not redis.pcall('GET', KEYS[#KEYS])
end
for lease = 1, leases do
  local lock = KEYS[1 + lease]
  local token, ttl_ms, fencing, counter, sequence = unpack(ARGV, 5 * lease - 4, 5 * lease)
  local value = redis.pcall('GET', lock)
  if is_superseded(sequences[lease], sequence) then
    said[lease] = 6
  elseif value == token then
    local left = sequences[lease] and 0 or redis.call('PTTL', lock)
    if left > tonumber(ttl_ms) then
      said[lease] = 5
    else
      redis.call('PEXPIRE', lock, ttl_ms)
      store_sequence(sequences[lease], sequence, ttl_ms)
      said[lease] = 1
    end
  elseif value then
    said[lease] = 2
  elseif fills_in then
    redis.call('SET', lock, token, 'NX', 'PX', ttl_ms)
    store_sequence(sequences[lease], sequence, ttl_ms)
    said[lease] = 3
  else
    said[lease] = 0
  end
  -- A counter that cannot go up, as where memory is full, is no reason to lose a lease.
  if fencing ~= '0' and not pcall(raise, KEYS[1], counter, tonumber(fencing)) and said[lease] == 1 then
    said[lease] = 4
  end
end
return said
