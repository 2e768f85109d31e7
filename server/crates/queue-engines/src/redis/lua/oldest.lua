-- Finds the oldest message that is neither done nor dead, in steps. Argument: the lowest number of this step.
--
-- Returns the lowest number of the next step, or -1 and the time at which that message was sent.

local STEP = 500

local sets, size = {READY, DELAYED, LEASED, BLOCKED}, 0
for _, set in ipairs(sets) do size = size + redis.call('ZCARD', set) end

-- The sets have other orders than that of the numbers, so only small ones can be searched.
if size <= STEP then
  local oldest
  for _, set in ipairs(sets) do
    for _, member in ipairs(redis.call('ZRANGE', set, 0, -1)) do
      local id = set == BLOCKED and string.sub(member, struct.unpack('>H', member) + 3) or member
      if not oldest or id < oldest then oldest = id end
    end
  end
  return {-1, oldest and read(oldest)[SENT] or false}
end

-- Otherwise the stream is read from its start. `unfinished` saves later searches from reading the same messages.
local known = tonumber(redis.call('HGET', INFO, 'unfinished') or 0)
local first = math.max(known, tonumber(ARGV[2]))
local entries = redis.call('XRANGE', MESSAGES, string.format('%d', first), '+', 'COUNT', STEP)

local bottom, sent = first, false
for _, entry in ipairs(entries) do
  bottom = tonumber(string.match(entry[1], '^%d+'))
  local m = read(to_id(bottom))
  if m[STATE] ~= 'done' and m[STATE] ~= 'dead' then
    sent = m[SENT]
    break
  end
  bottom = bottom + 1
end

-- If the search began above `known`, a retry has come between two steps. The write fails while the memory is full.
if first == known and bottom > known then redis.pcall('HSET', INFO, 'unfinished', string.format('%d', bottom)) end
return {(sent or #entries < STEP) and -1 or bottom, sent}
