-- Returns a message with its complete body and its failed attempts, or nothing. Argument: id.

local m = read(ARGV[2])
if not m then return false end
local attempts = redis.call('HGET', ATTEMPTS, ARGV[2])
return {describe(ARGV[2], m, math.huge), attempts and cmsgpack.unpack(attempts) or {}}
