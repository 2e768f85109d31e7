-- Returns the time in ms until messages can be leased, or -1 if that depends on other events.

local _, _, paused = find_queue()
if paused ~= '0' then return -1 end
if redis.call('EXISTS', READY) == 1 then
  if settings.interval == 0 then return 0 end
  local start = next_start(redis.call('HGET', INFO, 'start'), settings.interval)
  return math.min(math.max(math.ceil(wait_for(start, settings.interval)), 0), 86400000)
end
local time = redis.call('ZRANGE', DELAYED, 0, 0, 'WITHSCORES')[2]
return time and math.max(time - now, 0) or -1
