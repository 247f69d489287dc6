-- Fast path of acquire.lua, with the same KEYS and ARGV: all keys are free, there are no waiters, and every fencing
-- counter is below the proposal. It runs before lib.lua defines its functions. Other cases fall through.
local n, q = tonumber(ARGV[6]), tonumber(ARGV[7])
local looked_at = 2 + n
if ARGV[4] ~= '' then looked_at = looked_at + q end
if ARGV[8] == '1' and ARGV[3] ~= '0' and redis.call('EXISTS', unpack(KEYS, 2, looked_at)) == 0 then
  local counted = true
  if ARGV[3] ~= '' then
    local time = redis.call('TIME')
    -- next_token in lib.lua caps a proposal that is far ahead of the server's time.
    local proposal, now = tonumber(ARGV[3]), tonumber(time[1]) * 1000000 + tonumber(time[2])
    counted = proposal <= now + 1000000
    if counted then
      local scores = {}
      for counter = 9, #ARGV do
        scores[#scores + 1], scores[#scores + 2] = ARGV[3], ARGV[counter]
      end
      -- Raising only some counters just skips numbers. Redis 6.0 rejects GT and falls through.
      counted = redis.pcall('ZADD', KEYS[1], 'GT', 'CH', unpack(scores)) == #ARGV - 8
    end
  end
  if counted then
    for lock = 3, 2 + n do redis.call('SET', KEYS[lock], ARGV[1], 'PX', ARGV[2]) end
    return ARGV[3]
  end
end

