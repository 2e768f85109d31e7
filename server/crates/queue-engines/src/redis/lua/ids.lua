-- Returns the next messages that are not done, oldest first. Arguments: number after which they begin, and their maximum
-- number. Returns the last number that was examined, or -1 after the last message, and the numbers of the messages.

local top, limit = tonumber(ARGV[2]), tonumber(ARGV[3])
local STEP = 200

local first = redis.call('XRANGE', MESSAGES, top + 1, '+', 'COUNT', 1)[1]
if not first then return {-1, {}} end
local number = tonumber(string.match(first[1], '^%d+'))
local ids, numbers = {}, {}
for i = 1, STEP do ids[i] = to_id(number + i - 1) end
for i, state in ipairs(redis.call('HMGET', STATES, unpack(ids))) do
  if #numbers == limit then break end
  top = number + i - 1
  if state and cmsgpack.unpack(state)[STATE] ~= 'done' then numbers[#numbers + 1] = top end
end
return {top, numbers}
