-- Changes a message that is neither leased nor done. Arguments: public id, changes, and the body or nothing.
--
-- Returns 1, or 0 if there is no such message.

local id, changes, body = from_public(ARGV[2]), cjson.decode(ARGV[3]), ARGV[4]
local m = read(id)
if not m or m[STATE] == 'leased' or m[STATE] == 'done' then return 0 end
-- A move must be able to release its copies while the memory is full.
if not body then redis.call('HDEL', INFO, '') end
if body then
  redis.call('HSET', BODIES, id, body)
  m[HAS_BODY], m[BYTES] = 1, #body
  -- A late success concerns the old body.
  if m[LEASE] > 0 then m[LEASE] = m[LEASE] + 1 end
end
m[PRIORITY] = changes.priority or m[PRIORITY]
m[TRIES] = changes.tries or m[TRIES]
if changes.delay_ms and m[STATE] ~= 'dead' then m[DUE] = now + changes.delay_ms end

local history = changes.history
if history then
  m[ATTEMPT], m[LEASE] = history.attempt, history.lease
  local last = history.attempts[#history.attempts]
  if last then
    redis.call('HSET', ATTEMPTS, id, cmsgpack.pack(history.attempts))
    m[ERROR_CODE], m[ERROR_TEXT], m[TRACE] = last[3], last[4], last[5]
  end
end

local is_available = m[STATE] == 'ready' or m[STATE] == 'delayed'
if is_available then redis.call('ZREM', m[STATE] == 'ready' and READY or DELAYED, id) end
if history and history.is_dead then
  if m[STATE] == 'blocked' then redis.call('ZREM', BLOCKED, blocked_prefix(m[KEY]) .. id) end
  m[STATE], m[DUE] = 'dead', now
  redis.call('ZADD', DEAD, tonumber(id), id)
  write(id, m)
  forget(id, m)
  if is_available then free_slot(m) end
elseif is_available then
  offer(id, m)
else
  write(id, m)
end
announce()
return 1
