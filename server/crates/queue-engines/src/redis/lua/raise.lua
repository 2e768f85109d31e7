-- Makes the public ids of later messages of all queues greater than the first argument. The others are `number_min` and
-- `queues_max` of the settings.
if read_counter(KEYS[1], tonumber(ARGV[2]), tonumber(ARGV[3])) < tonumber(ARGV[1]) then
  redis.call('SET', KEYS[1], ARGV[1])
end
