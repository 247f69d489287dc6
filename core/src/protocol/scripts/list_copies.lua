-- Reads one page of the unexpired copies of completion marks (see copies.lua).
-- KEYS 1 fencing counters
-- ARGV 1 the previous page's cursor, or '0' for the first page
-- -> {cursor or '0' = last page, {mark keys}}, like SCAN
-- A cursor is the score and name of the page's last copy, because ranks change between pages. If that copy has been
-- deleted or rewritten, the listing starts again.
local PAGE = 250
local score = string.match(ARGV[1], '^[^ ]*')
local name, from = string.sub(ARGV[1], #score + 2), 0
if name ~= '' and redis.call('ZSCORE', KEYS[1], name) == score then from = redis.call('ZRANK', KEYS[1], name) + 1 end
local page, now, marks = redis.call('ZRANGE', KEYS[1], from, from + PAGE - 1, 'WITHSCORES'), shifted_now(), {}
for at = 1, #page, 2 do
  local expiry = tonumber(page[at + 1])
  if expiry >= 0 then return {'0', marks} end
  if expiry > now then marks[#marks + 1] = page[at] end
end
return {#page == 2 * PAGE and page[#page] .. ' ' .. page[#page - 1] or '0', marks}
