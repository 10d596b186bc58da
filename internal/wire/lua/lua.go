// Package lua holds the text of the library's Lua scripts. The Redis emulator, package memory, recognizes each script
// by this exact text and implements it in Go. Its tests compare the emulator with a real server, so change both
// together.
//
// A script gets its keys in KEYS, because Dragonfly refuses any other. keys_test.go checks that, and lists the one
// exception.
package lua

// Replace is a compare-and-set: it stores ARGV[2] for ARGV[3] milliseconds if the key still holds ARGV[1]. If ARGV[3]
// is 0, it deletes the key instead. If it is -1, the key gets no TTL.
const Replace = `
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
if ARGV[3] == '0' then redis.call('DEL', KEYS[1])
elseif ARGV[3] == '-1' then redis.call('SET', KEYS[1], ARGV[2])
else redis.call('SET', KEYS[1], ARGV[2], 'PX', ARGV[3]) end
return 1`

// ReplaceDue is Replace for a key that must also expire within ARGV[4] milliseconds. A longer TTL shows that a writer
// has stored the same bytes again. A value that is changed and changed back, with no more TTL than was left, passes.
const ReplaceDue = `
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
local left = redis.call('PTTL', KEYS[1])
if left < 0 or left > tonumber(ARGV[4]) then return 0 end
if ARGV[3] == '0' then redis.call('DEL', KEYS[1])
elseif ARGV[3] == '-1' then redis.call('SET', KEYS[1], ARGV[2])
else redis.call('SET', KEYS[1], ARGV[2], 'PX', ARGV[3]) end
return 1`

// DeleteLoaded deletes a key that holds a load's lease, a not-found result, or a value that ends with a stamp (see
// package valuecodec). So it spares what only Redis may hold, and the marker of a running write.
const DeleteLoaded = `
local held = redis.pcall('GET', KEYS[1])
if type(held) ~= 'string' or string.find(held, '^%znearcache%zlease%zw') then return 0 end
local stamp = string.match(string.sub(held, -29), '^[^ \t\n\r]([ \t\n\r]+)$') or ''
if #stamp == 28 and string.find(stamp, '[^ ]') or string.find(held, '^%znearcache%z') then
  return redis.call('DEL', KEYS[1])
end
return 0`

// Touch sets the TTL of a value to ARGV[2] milliseconds. It skips markers, which begin with ARGV[1], because an
// extended lease would keep readers waiting after its holder has died. With the optional ARGV[3], it leaves a
// longer TTL alone, unless the ACL denies PTTL.
const Touch = `
if redis.call('GETRANGE', KEYS[1], 0, #ARGV[1] - 1) == ARGV[1] then return 0 end
local left = ARGV[3] and redis.pcall('PTTL', KEYS[1])
if type(left) == 'number' and left > tonumber(ARGV[2]) then return 1 end
return redis.call('PEXPIRE', KEYS[1], ARGV[2])`

// Note adds ARGV[1], which identifies a set of tags, to the key that lists the tag sets of one item (see l2.Note). The
// entry lasts at least ARGV[2] milliseconds. A new entry gets a quarter more, so that most writes of the item need not
// change the list. Each entry carries its expiry in Unix seconds, so that unused tag sets are dropped. ARGV[3] is the
// caller's Unix time; the nodes' clocks may be an hour apart.
const Note = `
local ends, more, others = ARGV[3] + math.ceil(ARGV[2] / 1000), math.ceil(ARGV[2] / 4000), ''
local held = redis.call('GET', KEYS[1])
for tagging, its in string.gmatch(held or '', '(%S+)=(%d+)') do
  if tagging == ARGV[1] then
    if tonumber(its) >= ends then return 0 end
  elseif its + 3600 > tonumber(ARGV[3]) then
    others = others .. ' ' .. tagging .. '=' .. its
  end
end
local left = held and redis.call('PTTL', KEYS[1]) or 0
redis.call('SET', KEYS[1], ARGV[1] .. '=' .. string.format('%d', ends + more) .. others, 'PX', math.max(left, ARGV[2] + more * 1000))
return 1`

// SetTombstone sets a tombstone whose value and TTL in milliseconds are ARGV[1]. It works even at maxmemory, because
// Redis lets a script go on writing once it has run a DEL.
const SetTombstone = `
local existed = redis.call('DEL', KEYS[1])
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[1])
return existed`

// Probe sets and deletes a key that does not exist, so that Redis sends an invalidation. The TTL of 1 ms removes the
// key if the ACL denies DEL.
const Probe = `
if not redis.call('SET', KEYS[1], '', 'PX', 1, 'NX') then return 0 end
redis.pcall('DEL', KEYS[1])
return 1`

// Unregister sets and deletes a key that does not exist, which removes it from Redis's tracking table. No client sees
// the key. The first DEL lets the script write at maxmemory, and makes it fail before the SET if the ACL denies DEL.
const Unregister = `
if redis.call('PTTL', KEYS[1]) ~= -2 then return 0 end
redis.call('DEL', KEYS[1])
redis.call('SET', KEYS[1], '')
return redis.call('DEL', KEYS[1])`

// LogTombstoneTTL updates a cache's TTL log, a key that lists the TTLs with which nodes write tombstones (see package
// l2). It records that the TTL ARGV[1] may be in use for ten more minutes, unless that entry has more than five minutes
// left. The log key's own TTL, which starts at ARGV[2] minutes, serves as its clock: an entry "TTL=N" ends when the key
// has N minutes left. Rounding only makes an entry end later.
const LogTombstoneTTL = `
local life, left, others = tonumber(ARGV[2]), math.ceil(redis.call('PTTL', KEYS[1]) / 60000), ''
for ttl, ends in string.gmatch(redis.call('GET', KEYS[1]) or '', '(%d+)=(%d+)') do
  local unused = ends - left
  if ttl == ARGV[1] then
    if unused < -5 then return 0 end
  elseif unused < life then
    others = others .. ' ' .. ttl .. '=' .. string.format('%d', life + unused)
  end
end
redis.call('SET', KEYS[1], ARGV[1] .. '=' .. string.format('%d', life - 10) .. others, 'EX', life * 60)
return 1`
