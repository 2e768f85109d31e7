-- Fails if the server accepts no new messages. Stores the version of the format if that is missing or lower.
if tonumber(redis.call('GET', KEYS[1]) or ARGV[1]) < tonumber(ARGV[1]) then redis.call('SET', KEYS[1], ARGV[1]) end
return redis.call('SETNX', KEYS[1], ARGV[1])
