-- Creates the queue. Arguments: whether its messages are calls, and their tries. Returns its number, or a reason of
-- `enqueue.lua`.

local queue, rejection = register(ARGV[2], ARGV[3])
return queue or rejection
