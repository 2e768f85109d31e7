-- Settles or extends leases. Has the arguments of `settle` below for each of them.
--
-- Returns for each lease two numbers: 0 if it had already ended, 1 if the message is done, 2 and the time of the next
-- attempt or of the new end of the lease, or 3 if the message is dead.

-- Returns true if the consumer of the last lease has not settled it. The lease can have expired.
local function is_unsettled(id, m)
  if m[STATE] == 'leased' then return true end
  if m[STATE] == 'done' or m[ERROR_CODE] ~= settings.expired_code then return false end
  local attempts = cmsgpack.unpack(redis.call('HGET', ATTEMPTS, id))
  return attempts[#attempts][1] == m[LEASE]
end

local function complete(id, m, trace)
  withdraw(id, m)
  if is_full or settings.keep_done_ms == 0 then return erase(id, m) end
  m[STATE], m[DUE] = 'done', now
  if trace ~= '' then m[TRACE] = trace end
  redis.call('ZADD', DONE, tonumber(id), id)
  write(id, m)
  plan(now + settings.keep_done_ms)
end

local function extend(id, m, length)
  redis.call('ZREM', LEASED, id)
  m[DUE] = now + length
  redis.call('ZADD', LEASED, m[DUE], id)
  write(id, m)
  plan(m[DUE])
  return m[DUE]
end

local function settle(public, lease, outcome, trace, delay, code, text)
  local id = from_public(public)
  local m = read(id)
  if not m or m[LEASE] ~= tonumber(lease) then return {0, 0} end
  if outcome == 'done' and is_unsettled(id, m) then
    complete(id, m, trace)
    return {1, 0}
  end
  if m[STATE] ~= 'leased' or m[DUE] <= now then return {0, 0} end
  local due
  if outcome == 'extended' then
    due = extend(id, m, tonumber(delay))
  elseif outcome == 'released' then
    m[ATTEMPT] = m[ATTEMPT] - 1
    due = repeat_after(id, m, tonumber(delay))
  elseif outcome == 'failed' then
    due = fail(id, m, trace, code, text)
  else
    -- The consumer has decided what follows.
    record(id, m, trace, code, text)
    if outcome == 'repeated' then
      due = repeat_after(id, m, tonumber(delay))
    else
      bury(id, m)
    end
  end
  return due and {2, due} or {3, 0}
end

local FIELDS = 7
local replies = {}
for first = 3, #ARGV, FIELDS do
  replies[#replies + 1] = settle(unpack(ARGV, first, first + FIELDS - 1))
end
limit_done()
announce()
return replies
