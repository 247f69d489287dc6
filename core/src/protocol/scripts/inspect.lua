-- Reads the state of a mutex or of a semaphore's slots. Omits values that the ACL denies.
-- KEYS 1 fencing counters  2 queue  from 3: locks
-- ARGV 1 counter index
-- -> {waiters, counter or '', then per held lock: index, type, value, remaining ms}
local function ask(...)
  local reply = redis.pcall(...)
  if type(reply) == 'table' then return false end
  return reply
end
local counter = ask('ZSCORE', KEYS[1], ARGV[1])
local shown = {ask('ZCARD', KEYS[2]) or -1, counter and string.format('%.0f', tonumber(counter)) or ''}
for lock = 3, #KEYS do
  local value = redis.pcall('GET', KEYS[lock])
  if value then
    local is_text = type(value) == 'string'
    shown[#shown + 1], shown[#shown + 2] = lock - 3, is_text and 'string' or 'other'
    shown[#shown + 1], shown[#shown + 2] = is_text and value or '', ask('PTTL', KEYS[lock]) or -1
  end
end
return shown
