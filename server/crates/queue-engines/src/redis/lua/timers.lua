-- Returns the time in ms until the next queue needs maintenance, or -1, and the queues that need it now.
--
-- The caller has a second for them. Meanwhile, other machines do not get them.

local clock = redis.call('TIME')
local now = clock[1] * 1000 + math.floor(clock[2] / 1000)
local queues = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', now, 'LIMIT', 0, 20)
for _, queue in ipairs(queues) do
  redis.call('ZREM', KEYS[1], queue)
  redis.call('ZADD', KEYS[1], now + 1000, queue)
end
local time = redis.call('ZRANGE', KEYS[1], 0, 0, 'WITHSCORES')[2]
return {time and math.max(time - now, 0) or -1, queues}
