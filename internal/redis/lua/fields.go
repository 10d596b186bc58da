package lua

// ShortestFieldTTL returns the milliseconds until the first field of a hash expires, or -1 if no field has a TTL. KEYS:
// the key. ARGV: the most fields to examine. For a larger hash, another type, or an encoding without TTLs, the script
// returns the reply of OBJECT ENCODING instead. It does the same if Redis has not yet removed an expired field.
// It returns 0 in the millisecond of an expiry, when HKEYS still lists a field that HPTTL reports as absent.
const ShortestFieldTTL = `
local encoding = redis.call('OBJECT', 'ENCODING', KEYS[1])
if encoding ~= 'hashtable' and encoding ~= 'listpackex' then return encoding end
local count = redis.pcall('HLEN', KEYS[1])
if type(count) ~= 'number' or count > tonumber(ARGV[1]) then return encoding end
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

// ShortestFieldTTLCalled returns how many Redis commands ShortestFieldTTL has run, judging by its reply: an int64, a
// string or nil. It undercounts for the rare hash with an expired field, whose reply looks like that of a large hash.
func ShortestFieldTTLCalled(reply any) int {
	if _, examined := reply.(int64); examined {
		return ShortestFieldTTLCommands
	}
	if reply == "hashtable" || reply == "listpackex" {
		return 2
	}
	return 1
}
