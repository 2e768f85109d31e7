-- Keys, settings and functions that the scripts about one queue share. This text is put before each of them.
--
-- Redis runs one script at a time and never undoes its writes. So a script checks everything before it writes. While
-- the memory is full, Redis refuses a script if its first write can need memory, but it does not check later writes. So
-- the scripts that must work then, such as settling, begin with a deletion.

-- QUEUES    hash of all queues: name -> number, whether the messages are calls, whether it is paused, tries
-- TIMERS    sorted set of all queues by the time of their next maintenance
-- FLOOR     number that those of all new messages exceed: the counter, which all queues share
-- INFO      hash: `last` is the highest number of format 1, `start` the time at which the rate allows an attempt,
--           `unfinished` a number below which all messages are done or dead
-- MESSAGES  stream: envelopes and bodies. The id of an entry is the number of the message
-- STATES    hash: id -> state, with the fields below
-- BODIES    hash: id -> body, if it is large or was changed
-- ATTEMPTS  hash: id -> failed attempts
-- READY     sorted set by negative priority, then by id
-- DELAYED   sorted set by due time
-- LEASED    sorted set by the end of the lease
-- DEAD      sorted set by number
-- DONE      sorted set by number
-- BLOCKED   sorted set: order key and id of messages that wait for an earlier one with the same key
-- SLOTS     hash: order key -> 2 for each unfinished message that is not blocked, and 1 if one of them never started
-- STARTS    sorted set of order keys by the time at which their rate allows an attempt
-- DEDUPE    hash: dedupe key -> id
-- FORGET    sorted set of the dedupe keys of finished messages by the time at which they are forgotten
local QUEUES, TIMERS, FLOOR, INFO, MESSAGES, STATES, BODIES, ATTEMPTS, READY, DELAYED, LEASED, DEAD, DONE, BLOCKED,
  SLOTS, STARTS, DEDUPE, FORGET = unpack(KEYS)

-- Fields of a state. DUE is the end of the lease for leased messages, and the time of the end for done and dead ones.
local STATE, PRIORITY, DUE, LEASE, ATTEMPT, TRIES, BACKOFF, IS_FIXED, TIMEOUT, SENT, BYTES, KEY, DEDUPE_KEY, TOPIC,
  IS_NEW, HAS_BODY, TRACE, ERROR_CODE, ERROR_TEXT = 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19

-- Time in ms whose attempts can start together, see `rate.rs`.
local BURST = 20

local settings = cjson.decode(ARGV[1])
local clock = redis.call('TIME')
local now = clock[1] * 1000 + math.floor(clock[2] / 1000)

-- Earliest time at which the queue needs maintenance because of this script.
local timer = math.huge
-- Nil until the script makes a message ready. Then true if there was no other ready message before.
local is_first_ready

local function plan(time)
  timer = math.min(timer, time)
end

-- Tells all machines what they wait for. Every script that changes messages ends with this.
local function announce()
  if timer < math.huge and redis.call('ZADD', TIMERS, 'LT', 'CH', timer, settings.queue) == 1 then
    redis.pcall('PUBLISH', settings.channel, 'due ' .. math.max(timer - now, 0))
  end
  if is_first_ready then
    redis.pcall('PUBLISH', settings.channel, 'ready ' .. settings.queue)
  end
end

-- Returns number, kind, pause and tries of the queue as text, or nil if there is no such queue.
local function find_queue()
  return string.match(redis.call('HGET', QUEUES, settings.queue) or '', '^(%d+) (%d) (%d) (%d+)$')
end

-- Returns true if the memory of the server is full. Later writes of the script succeed nevertheless. Raises an error if
-- the server accepts no writes at all.
local function is_memory_full()
  -- A missing field means 0, so this changes nothing. Redis refuses it while the memory is full.
  local reply = redis.pcall('HSETNX', INFO, 'last', 0)
  redis.call('HDEL', INFO, '')
  return type(reply) == 'table'
end

-- Outside of the scripts, a message has a public id, which is its number. Only messages of format 1 differ. Each queue
-- counted its own, and their public id is their number times `queues_max`, plus the number of the queue. Their numbers
-- are below `number_min`, and their public ids are below those of all later messages of the queue.

-- Returns the id of a message: its number with a fixed length, so that ids sort like numbers. An id of format 1 lacks
-- the last three digits of its public id, so both kinds sort together.
local function to_id(number)
  return string.format(number < settings.number_min and '%013d' or '%016d', number)
end

local former_max

-- Returns the highest public id of format 1 in the queue.
local function former_public_max()
  if not former_max then
    local last = tonumber(redis.call('HGET', INFO, 'last') or 0)
    former_max = last * settings.queues_max + tonumber(find_queue() or 0)
  end
  return former_max
end

local function to_public(number)
  if number >= settings.number_min then return number end
  return number * settings.queues_max + former_public_max() % settings.queues_max
end

-- Returns the highest number that a message can have if its public id is not above this one.
local function number_up_to(public)
  if public > former_public_max() then return public end
  return math.max(math.floor((public - former_public_max() % settings.queues_max) / settings.queues_max), 0)
end

-- Returns the id for a public id in an argument. If the queue cannot have that, no message has the result.
local function from_public(argument)
  local public = tonumber(argument)
  local number = number_up_to(public)
  return to_id(to_public(number) == public and number or 0)
end

local function read(id)
  local state = redis.call('HGET', STATES, id)
  return state and cmsgpack.unpack(state)
end

local function write(id, m)
  redis.call('HSET', STATES, id, cmsgpack.pack(m))
end

-- Returns the envelope and the body of a message, or false instead of a body above `bytes_max`.
local function content(id, m, bytes_max)
  local number = tonumber(id)
  local fields = redis.call('XRANGE', MESSAGES, number, number)[1][2]
  if m[BYTES] > bytes_max then return fields[2], false end
  if m[HAS_BODY] == 1 then return fields[2], redis.call('HGET', BODIES, id) end
  return fields[2], fields[4]
end

-- Returns a message as it is listed.
local function describe(id, m, bytes_max)
  local envelope, body = content(id, m, bytes_max)
  return {
    {to_public(tonumber(id)), m[STATE], m[PRIORITY], m[DUE], m[ATTEMPT], m[TRIES], m[SENT], m[BYTES]},
    {m[KEY], m[TOPIC], m[TRACE], m[ERROR_CODE], m[ERROR_TEXT]},
    envelope,
    body
  }
end

-- Makes a message available as soon as it is due.
local function offer(id, m)
  if m[DUE] > now then
    m[STATE] = 'delayed'
    redis.call('ZADD', DELAYED, m[DUE], id)
    plan(m[DUE])
  else
    if is_first_ready == nil then is_first_ready = redis.call('EXISTS', READY) == 0 end
    m[STATE] = 'ready'
    redis.call('ZADD', READY, 0 - m[PRIORITY], id)
  end
  write(id, m)
end

-- Returns the start of all members of BLOCKED with an order key. The length separates the key from the id.
local function blocked_prefix(key)
  return struct.pack('>H', #key) .. key
end

-- Makes the next message with an order key available, if the key has a free slot.
local function unblock(key)
  local slots = tonumber(redis.call('HGET', SLOTS, key) or 0)
  if slots % 2 == 1 or slots >= 2 * settings.key_concurrency then return end
  local prefix = blocked_prefix(key)
  local first = redis.call('ZRANGEBYLEX', BLOCKED, '[' .. prefix, '(' .. prefix .. '\255', 'LIMIT', 0, 1)[1]
  if not first then return end
  redis.call('ZREM', BLOCKED, first)
  redis.call('HINCRBY', SLOTS, key, 3)
  local id = string.sub(first, #prefix + 1)
  local m = read(id)
  m[IS_NEW] = 1
  m[DUE] = math.max(m[DUE], now)
  offer(id, m)
end

-- Makes a new message available, or blocks it if an earlier one with its order key is unfinished.
local function place(id, m)
  local key = m[KEY]
  if key == '' or redis.call('HSETNX', SLOTS, key, 3) == 1 then
    m[IS_NEW] = key == '' and 0 or 1
    return offer(id, m)
  end
  m[STATE], m[IS_NEW] = 'blocked', 0
  redis.call('ZADD', BLOCKED, 0, blocked_prefix(key) .. id)
  write(id, m)
  unblock(key)
end

-- Frees the slot of a message that was available and is finished now.
local function free_slot(m)
  local key = m[KEY]
  if key == '' then return end
  if redis.call('HINCRBY', SLOTS, key, -2 - m[IS_NEW]) <= 0 then redis.call('HDEL', SLOTS, key) end
  unblock(key)
end

-- Forgets the dedupe key of a finished message at the end of its time.
local function forget(id, m)
  local key = m[DEDUPE_KEY]
  if key == '' or redis.call('HGET', DEDUPE, key) ~= id then return end
  local time = m[SENT] + settings.dedupe_ms
  if time > now then
    redis.call('ZADD', FORGET, time, key)
    plan(time)
  else
    redis.call('HDEL', DEDUPE, key)
  end
end

-- Takes a message in any state out of its set, and frees its keys.
local function withdraw(id, m)
  local state = m[STATE]
  if state == 'blocked' then
    redis.call('ZREM', BLOCKED, blocked_prefix(m[KEY]) .. id)
  else
    local sets = {ready = READY, delayed = DELAYED, leased = LEASED, dead = DEAD, done = DONE}
    redis.call('ZREM', sets[state], id)
  end
  if state == 'dead' or state == 'done' then return end
  forget(id, m)
  if state ~= 'blocked' then free_slot(m) end
end

-- Deletes the data of a message that is in none of the sets any more.
local function erase(id, m)
  redis.call('XDEL', MESSAGES, tonumber(id))
  redis.call('HDEL', STATES, id)
  if m[HAS_BODY] == 1 then redis.call('HDEL', BODIES, id) end
  if m[ERROR_CODE] ~= '' or m[ERROR_TEXT] ~= '' then redis.call('HDEL', ATTEMPTS, id) end
end

-- Makes delayed messages ready whose time has come, at most `count`.
local function promote(count)
  for _, id in ipairs(redis.call('ZRANGEBYSCORE', DELAYED, '-inf', now, 'LIMIT', 0, count)) do
    redis.call('ZREM', DELAYED, id)
    offer(id, read(id))
  end
end

-- Returns the time at which a rate allows the next attempt. The stored time `start` can be that of a lower rate.
local function next_start(start, interval)
  return math.min(math.max(tonumber(start) or 0, now), now + math.max(interval, BURST))
end

-- Returns the time in ms until an attempt may start. It is 0 or less if it may start now.
local function wait_for(start, interval)
  return start - now - math.max(BURST - interval, 0)
end

