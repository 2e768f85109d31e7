-- The counter of the messages of all queues, for `insert.lua` and `raise.lua`.

-- Returns the public id that those of all new messages must exceed. Format 1 stored a number without that of a queue.
local function read_counter(key, number_min, queues_max)
  local stored = tonumber(redis.call('GET', key) or 0)
  return stored < number_min and (stored + 1) * queues_max or stored
end

