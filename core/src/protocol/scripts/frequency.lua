-- The end of a script's form for LFU servers, which evict new keys first. The script's usual text precedes this file as
-- the function `run`. The caller's lock keys, ticket notes and backoff marks get the highest frequency in the same
-- atomic step that wrote them.
-- KEYS, ARGV and result: those of the script
local HIGHEST, PAGE = 255, 1000
local result = run()

-- Replaces a key with itself. Only RESTORE can set a frequency.
local function raise_frequency(key)
  if redis.pcall('OBJECT', 'FREQ', key) == HIGHEST then return end
  -- RESTORE reads a TTL of 0 as "never expires".
  local left = redis.call('PTTL', key)
  if left > 0 then redis.call('RESTORE', key, left, redis.call('DUMP', key), 'REPLACE', 'FREQ', HIGHEST) end
end

-- A queued job's lock needs these keys. Completion marks are too numerous to protect, and have copies instead.
local function is_note_or_backoff(key, value)
  if value == 'spent' then return string.sub(key, -8) == ':backoff' end
  return string.sub(value, 1, 3) == 'qlt' and string.find(key, ':ticket:%x+$')
end

local function raise_all()
  local is_argument = {}
  for _, argument in ipairs(ARGV) do is_argument[argument] = true end
  for first = 1, #KEYS, PAGE do
    for at, value in ipairs(redis.call('MGET', unpack(KEYS, first, math.min(first + PAGE - 1, #KEYS)))) do
      local key = KEYS[first + at - 1]
      if value then
        local owner = string.match(value, '^q1%..*') or string.match(value, '^[uw]:%d+:(q1%..*)')
        if owner and is_argument[owner] or is_note_or_backoff(key, value) then raise_frequency(key) end
      elseif string.sub(key, -8) == ':readers' or string.sub(key, -11) == ':operations' then
        raise_frequency(key)
      end
    end
  end
end

-- A denied command must not fail a renewal. frequency_probe.lua detects the denial.
pcall(raise_all)
return result
