package lua

// Heartbeat writes a replication heartbeat, unless another node holds the writer's lease. The lease only limits the traffic, and no guarantee rests on it.
// KEYS: the lease, and the heartbeat's key up to the history. ARGV: the term, the lease's TTL in milliseconds, and the rest of the key.
// The script begins with a write, which a replica refuses. It deletes the heartbeat's key, which is still pushed once.
const Heartbeat = `
if not redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2], 'NX') then
	if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
	redis.call('PEXPIRE', KEYS[1], ARGV[2])
end
local history = string.match(redis.call('INFO', 'replication'), 'master_replid:(%w+)')
local beat = KEYS[2] .. string.sub(history, 1, 16) .. ':' .. ARGV[3]
redis.call('SET', beat, '')
redis.call('DEL', beat)
return 1`
