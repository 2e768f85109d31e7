-- Does everything whose time has come: ends leases and delays, forgets dedupe keys, and deletes old done messages.
--
-- Arguments: a random number, and 1 if the server has refused a message. Returns the number of leases that had expired.

local STEP = 200

-- The memory can have room for this script, but not for a message.
is_full = is_full or ARGV[3] == '1'

local expired = redis.call('ZRANGEBYSCORE', LEASED, '-inf', now, 'LIMIT', 0, STEP)
for _, id in ipairs(expired) do
  fail(id, read(id), '', settings.expired_code, settings.expired_text)
end
promote(STEP)
for _, key in ipairs(redis.call('ZRANGEBYSCORE', FORGET, '-inf', now, 'LIMIT', 0, STEP)) do
  redis.call('ZREM', FORGET, key)
  redis.call('HDEL', DEDUPE, key)
end
local starts = redis.call('ZRANGEBYSCORE', STARTS, '-inf', now, 'LIMIT', 0, STEP)
if #starts > 0 then redis.call('ZREM', STARTS, unpack(starts)) end
if #starts == STEP then plan(now) end
limit_done()
for step = 1, STEP do
  local id = redis.call('ZRANGE', DONE, 0, 0)[1]
  if not id then break end
  local m = read(id)
  local time = m[DUE] + settings.keep_done_ms
  if time > now then
    plan(time)
    break
  end
  redis.call('ZREM', DONE, id)
  erase(id, m)
  if step == STEP then plan(now) end
end

for _, set in ipairs({LEASED, DELAYED, FORGET}) do
  local time = redis.call('ZRANGE', set, 0, 0, 'WITHSCORES')[2]
  if time then plan(tonumber(time)) end
end
redis.call('ZREM', TIMERS, settings.queue)
announce()
return #expired
