-- Deletes the messages of a topic that have been kept long enough, and subscriptions that no machine has had in its
-- settings for long. Returns 1 if there are more, else 0.

local subscriptions = redis.call('HGETALL', SUBSCRIPTIONS)
for i = 1, #subscriptions, 2 do
  local seen = string.match(subscriptions[i + 1], '^%d+ (%d+) ')
  if seen + settings.abandoned_ms < now then redis.call('HDEL', SUBSCRIPTIONS, subscriptions[i]) end
end
local forgotten = redis.call('ZRANGEBYSCORE', FORGET, '-inf', now, 'LIMIT', 0, 200)
if #forgotten > 0 then
  redis.call('ZREM', FORGET, unpack(forgotten))
  redis.call('HDEL', DEDUPE, unpack(forgotten))
end
local deleted = trim(find(now - settings.retention_ms))
return (deleted == 1000 or #forgotten == 200) and 1 or 0
