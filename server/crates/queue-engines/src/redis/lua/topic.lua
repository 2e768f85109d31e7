-- Keys, settings and functions that the scripts about one topic share. This text is put before each of them.

-- SUBSCRIPTIONS  hash of all subscriptions: queue -> cursor, time at which a machine last had it in its settings, topic
-- INFO           hash: `last` is the offset of the newest message, `time` the time of its publication
-- LOG            stream: messages. The id of an entry is the offset. There are no gaps, because only the oldest
--                messages are deleted
-- DEDUPE         hash: dedupe key -> offset
-- FORGET         sorted set of dedupe keys by the time at which they are forgotten
local SUBSCRIPTIONS, INFO, LOG, DEDUPE, FORGET = unpack(KEYS)

local settings = cjson.decode(ARGV[1])
local clock = redis.call('TIME')
local now = clock[1] * 1000 + math.floor(clock[2] / 1000)
local last = tonumber(redis.call('HGET', INFO, 'last')) or 0

-- Returns the offset of the oldest kept message, or that of the next one if there is none.
local function oldest()
  return last - redis.call('XLEN', LOG) + 1
end

-- Returns the time at which a message was published.
local function time_of(offset)
  return tonumber(redis.call('XRANGE', LOG, offset, offset)[1][2][2])
end

-- Returns the offset of the first message that was published at `time` or later.
local function find(time)
  local low, high = oldest(), last + 1
  while low < high do
    local middle = math.floor((low + high) / 2)
    if time_of(middle) < time then low = middle + 1 else high = middle end
  end
  return low
end

-- Returns the lowest cursor of the topic's subscriptions, or nil if there are none.
local function lowest_cursor()
  local lowest
  local subscriptions = redis.call('HVALS', SUBSCRIPTIONS)
  for _, subscription in ipairs(subscriptions) do
    local cursor, topic = string.match(subscription, '^(%d+) %d+ (.+)$')
    if topic == settings.topic then lowest = math.min(lowest or math.huge, tonumber(cursor)) end
  end
  return lowest
end

-- Deletes messages before an offset, but only those that all queues have received, and at most 1000. Returns their
-- number.
local function trim(offset)
  return redis.call('XTRIM', LOG, 'MINID', math.min(offset, (lowest_cursor() or last) + 1, oldest() + 1000))
end

