-- The reference for merge.lua in shortcuts.rs. It decodes and encodes every entry, as the script of 2.1.0 does.
local ENTRIES_MAX, REQUEST, WORK, SINCE, SECOND, NEWEST, MARK = 32, 1, 2, 3, 4, 5, 6
local action, keep_ms, number, work = ARGV[1], tonumber(ARGV[3]), tonumber(ARGV[4]), ARGV[5]
local stored, entries, own = redis.call('GET', KEYS[1]) or '', {}, nil
for entry in string.gmatch(stored, '[^;]+') do
  local request, its_work, since, second, newest, mark = string.match(entry, '^(%w+) (%w+) (%d+) (%d+) (%d+) (%d+)')
  if request then
    entries[#entries + 1] = {request, its_work, tonumber(since), tonumber(second), tonumber(newest), tonumber(mark)}
    if request == ARGV[2] then own = entries[#entries] end
  end
end
if not own then
  own = {ARGV[2], '0', 0, 0, 0, 0}
  entries[math.min(#entries + 1, ENTRIES_MAX + 1)] = own
end

local reply, first, is_refreshed = {}, nil, true
if action == 'stamp' then
  local stamp = tonumber(next_token(KEYS[3], ARGV, 5, ARGV[4]))
  if entries[1] ~= own then own[SINCE] = stamp end
  own[SECOND], own[NEWEST], first, reply = own[NEWEST], stamp, own, {stamp}
elseif action == 'succeed' then
  own[WORK], own[MARK] = work, number
else
  -- A stamp is unknown here if the record was lost, or if this node missed the stamp.
  if number > own[NEWEST] then own[SECOND], own[NEWEST] = own[NEWEST], number end
  local newer = number < own[NEWEST] and (number < own[SECOND] and 2 or 1) or 0
  -- The newest request always runs, because its change may have become visible only after its stamp. But a backlog
  -- that has outlasted its record consists of requests that all seem to be the newest.
  local least = newer > 0 and number or number + keep_ms * 1000
  local is_covered = number > 0 and own[WORK] == work and own[MARK] > least
  if action == 'start' and not is_covered then
    -- This run can undo other work. Requests for that work which were sent after this request must run again.
    for _, entry in ipairs(entries) do
      if entry[WORK] ~= work then entry[MARK] = math.min(entry[MARK], number) end
    end
  end
  local held = action == 'check' and not is_covered and redis.call('EXISTS', KEYS[2]) or 0
  reply = {is_covered and 1 or 0, newer, number >= own[SINCE] and 1 or 0, held}
  -- The newest request keeps the record alive during a long run.
  is_refreshed = newer == 0
end

local function encode(entry)
  return string.format('%s %s %.0f %.0f %.0f %.0f;', unpack(entry))
end
-- The entry with the latest stamp is first. A full record drops its last other entry.
local value, others = first and encode(first) or '', 0
for _, entry in ipairs(entries) do
  if entry ~= own then others = others + 1 end
  if entry ~= first and (entry == own or others < ENTRIES_MAX) then value = value .. encode(entry) end
end
if is_refreshed or value ~= stored then redis.call('SET', KEYS[1], value, 'PX', ARGV[3]) end
return reply
