-- Leases messages. Arguments: maximum number, length of the leases in ms.
--
-- Returns the number of the queue, the end of the leases, and the messages.

local count, length, bytes_max = tonumber(ARGV[2]), tonumber(ARGV[3]), settings.answer_bytes_max
-- Limits the time that the script takes if it finds only messages whose order keys have used up their rate.
local EXAMINED_MAX = 1000

-- Delays a message if its order key has used up its rate.
local function is_delayed(id, m)
  if settings.key_interval == 0 or m[KEY] == '' then return false end
  local start = next_start(redis.call('ZSCORE', STARTS, m[KEY]), settings.key_interval)
  local wait = wait_for(start, settings.key_interval)
  if wait <= 0 then
    redis.call('ZADD', STARTS, start + settings.key_interval, m[KEY])
    return false
  end
  m[DUE] = now + math.ceil(wait)
  offer(id, m)
  return true
end

local function lease(id, m)
  local due = m[DUE]
  m[STATE], m[DUE] = 'leased', now + length
  m[LEASE], m[ATTEMPT] = m[LEASE] + 1, m[ATTEMPT] + 1
  local is_new = m[IS_NEW] == 1
  m[IS_NEW] = 0
  redis.call('ZADD', LEASED, m[DUE], id)
  write(id, m)
  if is_new then
    redis.call('HINCRBY', SLOTS, m[KEY], -1)
    unblock(m[KEY])
  end
  local envelope, body = content(id, m, math.huge)
  local public = to_public(tonumber(id))
  return {public, m[LEASE], m[ATTEMPT], m[TRIES], m[TIMEOUT], m[SENT], due, m[KEY], m[TOPIC], envelope, body}
end

local queue, _, paused = find_queue()
if paused ~= '0' then return {0, 0, {}} end
local start = 0
if settings.interval > 0 then
  start = next_start(redis.call('HGET', INFO, 'start'), settings.interval)
  count = math.min(count, math.floor(-wait_for(start, settings.interval) / settings.interval) + 1)
end

local leases, examined, bytes = {}, 0, 0
if count > 0 then promote(EXAMINED_MAX) end
while #leases < count and examined < EXAMINED_MAX and bytes < bytes_max do
  -- One by one, because a lease can make a message with a higher priority available.
  local id = redis.call('ZRANGE', READY, 0, 0)[1]
  if not id then break end
  local m = read(id)
  if #leases > 0 and bytes + m[BYTES] > bytes_max then break end
  redis.call('ZREM', READY, id)
  if not is_delayed(id, m) then
    leases[#leases + 1] = lease(id, m)
    local envelope, body = unpack(leases[#leases], 10)
    bytes = bytes + #envelope + #body
  end
  examined = examined + 1
end
if #leases > 0 then
  plan(now + length)
  if settings.interval > 0 then
    redis.call('HSET', INFO, 'start', start + #leases * settings.interval)
  end
end
announce()
return {tonumber(queue), now + length, leases}
