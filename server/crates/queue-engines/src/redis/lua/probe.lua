-- Fails if the server accepts no new messages. Stores the version of the format if that is missing.
return redis.call('SETNX', KEYS[1], ARGV[1])
