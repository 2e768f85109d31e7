-- Lists, counts or deletes selected messages in steps, newest first, so that no script takes long.
--
-- Arguments: conditions, action (`list`, `ids`, `count` or `delete`), highest public id, maximum number of messages, and
-- their public ids or nothing. Returns the highest public id of the next step, or -1 after the last one, the number of
-- selected messages, the messages for `list`, and their public ids for `ids`.

local action, public_top, limit = ARGV[3], tonumber(ARGV[4]), tonumber(ARGV[5])
local given = {unpack(ARGV, 6)}
local top = number_up_to(public_top)
local STEP = 200
-- Maximum size of sets that are read completely.
local GATHERED_MAX = 1000

-- Returns the ids in sorted sets that have another order, newest first. Returns nil if the sets are large.
local function gather(sets)
  local ids, size = {}, 0
  for _, set in ipairs(sets) do size = size + redis.call('ZCARD', set) end
  if size > GATHERED_MAX then return nil end
  for _, set in ipairs(sets) do
    for _, member in ipairs(redis.call('ZRANGE', set, 0, -1)) do
      local id = set == BLOCKED and string.sub(member, struct.unpack('>H', member) + 3) or member
      if tonumber(id) <= top then ids[#ids + 1] = id end
    end
  end
  table.sort(ids, function(a, b) return a > b end)
  return ids
end

-- Returns the next ids, newest first, which may have messages in other states.
local function next_ids()
  if #given > 0 then
    local ids = {}
    for i, public in ipairs(given) do ids[i] = from_public(public) end
    return ids
  end
  local set = ({done = DONE, dead = DEAD})[filter.state]
  if set then return redis.call('ZREVRANGEBYSCORE', set, top, '-inf', 'LIMIT', 0, STEP) end
  local sets = ({ready = {READY, DELAYED, BLOCKED}, leased = {LEASED}})[filter.state]
  local ids = sets and gather(sets)
  if ids then return ids end
  ids = {}
  for i, entry in ipairs(redis.call('XREVRANGE', MESSAGES, top, '-', 'COUNT', STEP)) do
    ids[i] = to_id(tonumber(string.match(entry[1], '^%d+')))
  end
  return ids
end

local ids = next_ids()
local count, messages, found, bytes = 0, {}, {}, 0
for i, id in ipairs(ids) do
  if count == limit or bytes >= settings.answer_bytes_max then break end
  local m = read(id)
  if m and is_selected(m) then
    count = count + 1
    if action == 'list' then
      messages[count] = describe(id, m, settings.page_bytes_max)
      local _, _, envelope, body = unpack(messages[count])
      bytes = bytes + #envelope + #(body or '') + #m[ERROR_TEXT]
    elseif action == 'ids' then
      found[count] = to_public(tonumber(id))
    elseif action == 'delete' then
      withdraw(id, m)
      erase(id, m)
    end
  end
  public_top = (given[i] and tonumber(given[i]) or to_public(tonumber(id))) - 1
end
announce()
return {#ids == 0 and -1 or public_top, count, messages, found}
