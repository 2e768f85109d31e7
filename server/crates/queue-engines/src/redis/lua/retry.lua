-- Makes selected dead messages ready again in steps, oldest first, so that they keep their order.
--
-- Arguments: conditions, lowest number, and public ids or nothing. Returns the lowest number of the next step or -1
-- after the last one, and the number of messages.

local bottom = tonumber(ARGV[3])
local ids
if #ARGV > 3 then
  ids = {}
  for i = 4, #ARGV do ids[#ids + 1] = from_public(ARGV[i]) end
else
  ids = redis.call('ZRANGEBYSCORE', DEAD, bottom, '+inf', 'LIMIT', 0, 200)
end

local count = 0
for _, id in ipairs(ids) do
  local m = read(id)
  if m and m[STATE] == 'dead' and is_selected(m) then
    redis.call('ZREM', DEAD, id)
    m[ATTEMPT], m[DUE] = 0, now
    -- The dedupe key lasts for as long as the message is unfinished, unless a newer message has it.
    if m[DEDUPE_KEY] ~= '' and redis.call('HGET', DEDUPE, m[DEDUPE_KEY]) == id then
      redis.call('ZREM', FORGET, m[DEDUPE_KEY])
    end
    place(id, m)
    count = count + 1
  end
  bottom = tonumber(id) + 1
end
if count > 0 then redis.call('HDEL', INFO, 'unfinished') end
announce()
return {#ids == 0 and -1 or bottom, count}
