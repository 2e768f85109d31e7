-- New messages, for `enqueue.lua` and `feed.lua`.

-- The last two arguments. A counter that is not above `floor` may have been lost or set back, and continues after
-- `highest`, which no used number exceeds.
local highest = tonumber(table.remove(ARGV))
local floor = tonumber(table.remove(ARGV))

-- Returns the number of the queue, which is created if necessary. Returns nil and a reply if the queue rejects the
-- message.
local function register(calls, tries)
  local number, known_calls, paused, known_tries = find_queue()
  if number then
    if known_calls ~= calls then return nil, -3 end
    if known_tries == tries then return tonumber(number) end
  else
    number, paused = redis.call('HLEN', QUEUES), 0
    if number >= settings.queues_max then return nil, -2 end
  end
  redis.call('HSET', QUEUES, settings.queue, table.concat({number, calls, paused, tries}, ' '))
  redis.pcall('PUBLISH', settings.channel, 'queues')
  return tonumber(number)
end

-- Returns the state of a new message. Its first arguments are text from outside.
local function new(priority, tries, backoff, is_fixed, timeout, key, dedupe, topic, sent, due)
  return {'', tonumber(priority), due, 0, 0, tonumber(tries), tonumber(backoff), tonumber(is_fixed), tonumber(timeout),
    sent, 0, key, dedupe, topic, 0, 0, '', '', ''}
end

local function next_number()
  local last = read_counter(FLOOR, settings.number_min, settings.queues_max)
  if last <= floor then last = highest end
  return math.max(last, former_public_max()) + 1
end

-- Stores a message and returns its number.
local function insert(m, envelope, body)
  local number = next_number()
  local id = to_id(number)
  redis.call('SET', FLOOR, id)
  m[BYTES] = #body
  if #body > settings.page_bytes_max then
    redis.call('HSET', BODIES, id, body)
    m[HAS_BODY] = 1
    body = ''
  end
  redis.call('XADD', MESSAGES, number, 'envelope', envelope, 'body', body)
  place(id, m)
  return number
end

