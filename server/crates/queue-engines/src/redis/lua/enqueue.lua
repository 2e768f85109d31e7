-- Stores messages. Has the arguments of `store` below for each of them.
--
-- Returns for each message its public id, or the reason why it was rejected: -1 if the queue is full, -2 if there are too
-- many queues, -3 if the queue has messages of the other kind.

-- Returns the id of the message whose dedupe key the queue still remembers.
local function find_first(key)
  local id = redis.call('HGET', DEDUPE, key)
  if not id then return nil end
  local time = redis.call('ZSCORE', FORGET, key)
  if time and tonumber(time) <= now then return nil end
  return id
end

local function store(calls, tries, backoff, is_fixed, timeout, delay, priority, key, dedupe, envelope, body)
  local queue, rejection = register(calls, tries)
  if not queue then return rejection end
  local first = dedupe ~= '' and find_first(dedupe)
  if first then return to_public(tonumber(first)) end
  if redis.call('XLEN', MESSAGES) - redis.call('ZCARD', DONE) >= settings.messages_max then return -1 end
  local m = new(priority, tries, backoff, is_fixed, timeout, key, dedupe, '', now, now + tonumber(delay))
  local number = insert(m, envelope, body)
  if dedupe ~= '' then
    redis.call('HSET', DEDUPE, dedupe, to_id(number))
    redis.call('ZREM', FORGET, dedupe)
  end
  return number
end

local FIELDS = 11
local replies = {}
for first = 2, #ARGV, FIELDS do
  replies[#replies + 1] = store(unpack(ARGV, first, first + FIELDS - 1))
end
announce()
return replies
