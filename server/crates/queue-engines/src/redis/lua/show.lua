-- Returns a message with its complete body and its failed attempts, or nothing. Argument: public id.

local id = from_public(ARGV[2])
local m = read(id)
if not m then return false end
local attempts = redis.call('HGET', ATTEMPTS, id)
return {describe(id, m, math.huge), attempts and cmsgpack.unpack(attempts) or {}}
