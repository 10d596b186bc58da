package lua

// Heartbeat writes a replication heartbeat, by which nodes measure a replica's lag (see package replica). It returns 0
// instead if another node holds the lease that elects the one writer. That lease only limits the traffic, and no
// guarantee rests on it. The script begins with a write, so a demoted server refuses it. It sets and deletes the
// heartbeat's key, which causes one push and leaves nothing behind.
//
// KEYS: the lease, and the heartbeat's key up to the replication ID. ARGV: the writer's random ID (its term), the
// lease's TTL in milliseconds, and the rest of the key.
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
