-- Returns the next messages that are not done, oldest first. Arguments: public id after which they begin, and their
-- maximum number. Returns the last public id that was examined, or -1 after the last message, and those of the messages.

local after, limit = number_up_to(tonumber(ARGV[2])), tonumber(ARGV[3])
local STEP = 200

local examined, found = -1, {}
for _, entry in ipairs(redis.call('XRANGE', MESSAGES, after + 1, '+', 'COUNT', STEP)) do
  if #found == limit then break end
  local number = tonumber(string.match(entry[1], '^%d+'))
  examined = to_public(number)
  if read(to_id(number))[STATE] ~= 'done' then found[#found + 1] = examined end
end
return {examined, found}
