-- Copies messages of a topic into a subscribed queue, in order. The cursor and the copies change together.
--
-- Arguments: topic, then tries, backoff, whether it is fixed, and timeout of the copies. Returns 0 if the queue has
-- received all messages, 1 if there can be more, 2 if there can be more but the queue has enough for now, or 3 if the
-- subscription is missing.

local SUBSCRIPTIONS, LOG = KEYS[19], KEYS[20]
local topic, tries, backoff, is_fixed, timeout = unpack(ARGV, 2, 6)
-- Limits of one step.
local COPIES_MAX, BYTES_MAX = 200, 1048576

local subscription = redis.call('HGET', SUBSCRIPTIONS, settings.queue) or ''
local cursor, seen, subscribed = string.match(subscription, '^(%d+) (%d+) (.+)$')
if not subscribed then return 3 end
if subscribed ~= topic then return 0 end

local held = redis.call('XLEN', MESSAGES) - redis.call('ZCARD', DONE)
local unfinished = held - redis.call('ZCARD', DEAD)
local space = math.min(settings.ahead_max - unfinished, settings.messages_max - held, COPIES_MAX)
if unfinished * 2 > settings.ahead_max or space <= 0 then return 2 end
-- A topic that has filled the memory must still be delivered, but only as fast as its messages are leased.
if is_memory_full() and redis.call('EXISTS', READY) == 1 then return 2 end
local copies, bytes, is_complete = 0, 0, false
while copies < space and bytes < BYTES_MAX and not is_complete do
  local count = math.min(space - copies, 10)
  local entries = redis.call('XRANGE', LOG, cursor + 1, '+', 'COUNT', count)
  if #entries == 0 or (copies == 0 and not register('0', tries)) then break end
  for _, entry in ipairs(entries) do
    local _, time, _, delay, _, priority, _, key, _, envelope, _, body = unpack(entry[2])
    local m = new(priority, tries, backoff, is_fixed, timeout, key, '', topic, tonumber(time), time + delay)
    insert(m, envelope, body)
    cursor = string.match(entry[1], '^%d+')
    copies, bytes = copies + 1, bytes + #body
  end
  is_complete = #entries < count
end
if copies == 0 then return 0 end
redis.call('HSET', SUBSCRIPTIONS, settings.queue, string.format('%d %d %s', cursor, seen, topic))
announce()
return is_complete and 0 or 1
