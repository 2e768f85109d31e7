-- Returns the number of kept messages, the offset of the newest one, and the time of the oldest one.

local count = redis.call('XLEN', LOG)
return {count, last, count > 0 and time_of(oldest())}
