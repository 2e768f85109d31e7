-- Creates a subscription, keeps an existing one alive, or moves its cursor.
--
-- Arguments: queue, reason (`first`, `again` or `replay`), and the position: `earliest`, `latest`, `offset`, `skip`
-- or `time`, and its value. Returns the number of messages that the queue has not received yet.

local queue, reason, position, value = ARGV[2], ARGV[3], ARGV[4], tonumber(ARGV[5])
local cursor, topic = string.match(redis.call('HGET', SUBSCRIPTIONS, queue) or '', '^(%d+) %d+ (.+)$')
-- The server has lost its data. So all messages of the topic were published since, and are meant for the queue.
if reason == 'again' and not topic then position = 'earliest' end
if reason == 'replay' or topic ~= settings.topic then
  local first = oldest()
  if position == 'earliest' then
    cursor = first - 1
  elseif position == 'latest' then
    cursor = last
  elseif position == 'time' then
    cursor = find(value) - 1
  elseif position == 'skip' and topic == settings.topic then
    cursor = math.max(math.min(value - 1, last), first - 1, tonumber(cursor))
  else
    cursor = math.max(math.min(value - 1, last), first - 1)
  end
end
-- After a deletion, Redis accepts the change also while the memory is full.
redis.call('HDEL', SUBSCRIPTIONS, '')
redis.call('HSET', SUBSCRIPTIONS, queue, string.format('%d %d %s', cursor, now, settings.topic))
if topic ~= settings.topic then redis.pcall('PUBLISH', settings.channel, 'queues') end
redis.pcall('PUBLISH', settings.channel, 'topic ' .. settings.topic)
return last - cursor
