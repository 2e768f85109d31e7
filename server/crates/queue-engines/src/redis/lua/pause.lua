-- Pauses or resumes leasing. Argument: 1 or 0. Returns 1, or 0 if there is no such queue.

local number, calls, _, tries = find_queue()
if not number then return 0 end
-- After a deletion, Redis accepts the change also while the memory is full.
redis.call('HDEL', QUEUES, '')
redis.call('HSET', QUEUES, settings.queue, table.concat({number, calls, ARGV[2], tries}, ' '))
redis.pcall('PUBLISH', settings.channel, 'queues')
redis.pcall('PUBLISH', settings.channel, 'ready ' .. settings.queue)
return 1
