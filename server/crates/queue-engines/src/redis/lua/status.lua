-- Returns the numbers of ready, waiting, leased, dead and done messages, and the time from which the oldest ready one
-- could be leased.

local oldest = false
-- The first message of each priority is its oldest one. A few priorities are enough to find those that wait long.
local bound = '-inf'
for _ = 1, 16 do
  local first = redis.call('ZRANGEBYSCORE', READY, bound, '+inf', 'WITHSCORES', 'LIMIT', 0, 1)
  if #first == 0 then break end
  local due = read(first[1])[DUE]
  oldest = math.min(oldest or due, due)
  bound = '(' .. first[2]
end
return {
  redis.call('ZCARD', READY),
  redis.call('ZCARD', DELAYED) + redis.call('ZCARD', BLOCKED),
  redis.call('ZCARD', LEASED),
  redis.call('ZCARD', DEAD),
  redis.call('ZCARD', DONE),
  oldest
}
