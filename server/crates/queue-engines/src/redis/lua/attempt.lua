-- Ends of attempts, for `settle.lua` and `sweep.lua`. The first argument after the settings is a random number.

-- Without this, Redis returns the same random numbers in every script.
math.randomseed(tonumber(ARGV[2]))

local is_full = is_memory_full()

-- Returns the delay after a failed attempt. The same as `Backoff::delay` in Rust.
local function backoff(m)
  local longest = math.max(settings.backoff_max_ms, m[BACKOFF])
  local delay = m[BACKOFF]
  if m[IS_FIXED] == 0 then
    delay = math.min(delay * 2 ^ math.min(m[ATTEMPT] - 1, 31), longest)
  end
  return math.floor(math.min(delay * (1 + settings.jitter * math.random()), longest))
end

-- Ends the lease of a message and makes it available again after a delay. Returns the time of its next attempt.
local function repeat_after(id, m, delay)
  redis.call('ZREM', LEASED, id)
  m[DUE] = now + delay
  offer(id, m)
  return m[DUE]
end

local function bury(id, m)
  redis.call('ZREM', LEASED, id)
  m[STATE], m[DUE] = 'dead', now
  redis.call('ZADD', DEAD, tonumber(id), id)
  write(id, m)
  forget(id, m)
  free_slot(m)
end

-- Stores the error of a failed attempt.
local function record(id, m, trace, code, text)
  local attempts = redis.call('HGET', ATTEMPTS, id)
  attempts = attempts and cmsgpack.unpack(attempts) or {}
  attempts[#attempts + 1] = {m[LEASE], now, code, text, trace}
  if #attempts > settings.attempts_max then table.remove(attempts, 1) end
  redis.call('HSET', ATTEMPTS, id, cmsgpack.pack(attempts))
  m[ERROR_CODE], m[ERROR_TEXT] = code, text
  if trace ~= '' then m[TRACE] = trace end
end

-- Ends a failed attempt. Returns the time of the next one, or nil if the message is dead.
local function fail(id, m, trace, code, text)
  record(id, m, trace, code, text)
  if m[ATTEMPT] < m[TRIES] then return repeat_after(id, m, backoff(m)) end
  bury(id, m)
end

-- Deletes the oldest done messages if there are too many or if the memory is full.
local function limit_done()
  local surplus = is_full and 200 or math.min(redis.call('ZCARD', DONE) - settings.done_max, 200)
  if surplus <= 0 then return end
  for _, id in ipairs(redis.call('ZRANGE', DONE, 0, surplus - 1)) do
    redis.call('ZREM', DONE, id)
    erase(id, read(id))
  end
end

