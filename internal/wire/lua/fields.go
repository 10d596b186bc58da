package lua

// ShortestFieldTTL returns the milliseconds until the first field of a hash expires, or -1 if no field has a TTL. KEYS:
// the key. ARGV: the most fields to examine, and the server's encoding of a small hash with TTLs.
//
// For a larger hash, another type, or an encoding without TTLs, the script returns the reply of OBJECT ENCODING. It
// does the same if Redis has not yet removed an expired field. But a listpack that is no hash has no TTLs, and gets -1.
// It returns 0 in the millisecond of an expiry, when HKEYS still lists a field that HPTTL reports as absent.
const ShortestFieldTTL = `
local encoding = redis.call('OBJECT', 'ENCODING', KEYS[1])
if encoding ~= 'hashtable' and encoding ~= 'listpackex' and encoding ~= ARGV[2] then return encoding end
local count = redis.pcall('HLEN', KEYS[1])
if type(count) ~= 'number' then return encoding == 'listpack' and count.err:find('WRONGTYPE') and -1 or encoding end
if count > tonumber(ARGV[1]) then return encoding end
local fields = redis.call('HKEYS', KEYS[1])
if #fields ~= count then return encoding end
local shortest = -1
for _, ttl in ipairs(redis.call('HPTTL', KEYS[1], 'FIELDS', count, unpack(fields))) do
	if ttl < -1 then return 0 end
	if ttl >= 0 and (shortest < 0 or ttl < shortest) then shortest = ttl end
end
return shortest`

// ShortestFieldTTLCommands is the most commands that ShortestFieldTTL calls.
const ShortestFieldTTLCommands = 4
