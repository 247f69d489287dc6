-- Shared by the renewal scripts. A renewal from a closed connection can arrive after later renewals, and must not
-- shorten the expiry that those confirmed. So a renewal without a sequence number ('0') never shortens an expiry. A
-- renewal with a sequence number sets the exact expiry, unless a higher number is stored in its sequence key.

-- Returns the sequence key of each renewal that has one, by position, and the index of the last key read. `step` is the
-- number of arguments per renewal, of which the sequence number is the last. The sequence keys follow KEYS[last].
local function sequence_keys(step, last)
  local keys = {}
  for lease = 1, #ARGV / step do
    keys[lease] = false
    if ARGV[step * lease] ~= '0' then
      last = last + 1
      keys[lease] = KEYS[last]
    end
  end
  return keys, last
end

-- Returns true if a later renewal has already run on this server.
local function is_superseded(key, sequence)
  return key and tonumber(redis.call('GET', key) or '0') > tonumber(sequence)
end

-- Stores the sequence number. Call this after setting the expiry: the number must not expire before the lock, and a
-- server that is out of memory accepts SET only after a script's first write.
local function store_sequence(key, sequence, ttl_ms)
  if key then redis.call('SET', key, sequence, 'PX', ttl_ms) end
end

