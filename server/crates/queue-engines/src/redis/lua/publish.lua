-- Appends messages to a topic. Arguments: the subscribers that this machine knows, then those of `append` below for
-- each message.
--
-- Returns their offsets, or -1 for a message that is rejected because the topic is full, or -4 if there is no such
-- topic.

local time = math.max(now, tonumber(redis.call('HGET', INFO, 'time')) or 0)

-- The server may have lost its data, and the machines of the subscribers may not have noticed that yet.
if last == 0 then
  for queue, seen in pairs(cjson.decode(ARGV[2])) do
    redis.call('HSETNX', SUBSCRIPTIONS, queue, string.format('0 %d %s', seen, settings.topic))
  end
end

local function append(delay, priority, key, dedupe, envelope, body)
  if dedupe ~= '' then
    local first = redis.call('HGET', DEDUPE, dedupe)
    local forgotten = first and redis.call('ZSCORE', FORGET, dedupe)
    if forgotten and tonumber(forgotten) > now then return tonumber(first) end
  end
  if redis.call('XLEN', LOG) >= settings.messages_max and trim(last - settings.messages_max + 2) == 0 then return -1 end
  last = redis.call('HINCRBY', INFO, 'last', 1)
  redis.call('XADD', LOG, last, 'time', time, 'delay', delay, 'priority', priority, 'key', key, 'envelope', envelope,
    'body', body)
  if dedupe ~= '' then
    redis.call('HSET', DEDUPE, dedupe, last)
    redis.call('ZADD', FORGET, now + settings.dedupe_ms, dedupe)
  end
  return last
end

local exists = settings.is_configured or lowest_cursor()
local before = last
local FIELDS = 6
local replies = {}
for first = 3, #ARGV, FIELDS do
  replies[#replies + 1] = exists and append(unpack(ARGV, first, first + FIELDS - 1)) or -4
end
if last > before then
  redis.call('HSET', INFO, 'time', time)
  redis.pcall('PUBLISH', settings.channel, 'topic ' .. settings.topic)
end
return replies
