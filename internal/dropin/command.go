package dropin

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// A Trait is a property of a command.
type Trait uint8

// The traits.
const (
	ReadOnly     Trait = 1 << iota
	Cacheable          // the reply depends on one key and on nothing else
	OneKey             // the first argument is the only key
	Synchronizes       // programs rely on its order: locks, queues, streams, scripts and transactions
	Stateful           // it changes what later commands on its connection mean
	Flushes            // it changes keys without naming them
	NoKeys             // no argument is a key
)

// A Command describes a command name. The zero value describes a write to any of its arguments.
type Command struct {
	Name, Lower string
	Traits      Trait
}

// Is reports whether the command has one of these traits.
func (c Command) Is(t Trait) bool { return c.Traits&t != 0 }

// commands has each name in upper and in lower case.
//
// CMS.QUERY and CMS.INFO are not cacheable, because RedisBloom before 8.2 sends no invalidation for CMS.INCRBY.
// GRAPH.RO_QUERY is not cacheable, because it runs on other threads, so its replies are not ordered with invalidations.
// The cursor of CLUSTERSCAN counts as its key, because servers route the command by it.
var commands = func() map[string]Command {
	all := make(map[string]Command)
	for traits, names := range map[Trait]string{
		ReadOnly | Cacheable | OneKey: `
			BF.EXISTS BF.INFO BITCOUNT BITFIELD_RO BITPOS CF.COUNT CF.EXISTS CF.INFO EXPIRETIME GEODIST GEOHASH GEOPOS GEORADIUSBYMEMBER_RO GEORADIUS_RO GEOSEARCH
			GET GETBIT GETRANGE HEXISTS HGET HGETALL HKEYS HLEN HMGET HSTRLEN HVALS JSON.ARRINDEX JSON.ARRLEN JSON.GET JSON.OBJKEYS JSON.OBJLEN JSON.RESP JSON.STRLEN
			JSON.TYPE LINDEX LLEN LPOS LRANGE PEXPIRETIME PTTL SCARD SISMEMBER SMEMBERS SMISMEMBER STRLEN TOPK.INFO TOPK.LIST TOPK.QUERY TTL TYPE ZCARD ZCOUNT
			ZLEXCOUNT ZMSCORE ZRANGE ZRANGEBYLEX ZRANGEBYSCORE ZRANK ZREVRANGE ZREVRANGEBYLEX ZREVRANGEBYSCORE ZREVRANK ZSCORE`,
		ReadOnly | Cacheable:                `EXISTS SORT_RO`,
		ReadOnly | Cacheable | Synchronizes: `EVALSHA_RO EVAL_RO FCALL_RO`,
		ReadOnly | OneKey: `
			CMS.INFO CMS.QUERY DUMP GRAPH.RO_QUERY HEXPIRETIME HPEXPIRETIME HPTTL HRANDFIELD HSCAN HTTL SRANDMEMBER SSCAN SUBSTR XLEN XPENDING ZRANDMEMBER ZSCAN
			ARCOUNT ARGET ARGETRANGE ARGREP ARINFO ARLASTITEMS ARLEN ARMGET ARNEXT AROP ARSCAN CLUSTERSCAN DIGEST
			BF.CARD BF.MEXISTS CF.MEXISTS TOPK.COUNT
			VCARD VDIM VEMB VGETATTR VINFO VISMEMBER VLINKS VRANDMEMBER VRANGE VSIM`,
		ReadOnly: `
			DBSIZE INFO JSON.MGET KEYS LCS MEMORY MGET OBJECT PFCOUNT RANDOMKEY SCAN SDIFF SINTER SINTERCARD
			SUNION TOUCH XINFO ZDIFF ZINTER ZINTERCARD ZUNION`,
		ReadOnly | NoKeys: `
			ECHO PING PSUBSCRIBE PUBLISH PUBSUB PUNSUBSCRIBE SPUBLISH SSUBSCRIBE SUBSCRIBE SUNSUBSCRIBE UNSUBSCRIBE`,
		ReadOnly | Synchronizes:          `WATCH XREAD`,
		ReadOnly | Synchronizes | OneKey: `XRANGE XREVRANGE`,
		OneKey: `
			APPEND BITFIELD DECR DECRBY GETEX INCR INCRBY INCRBYFLOAT INCREX PSETEX SET SETBIT SETEX SETRANGE
			EXPIRE EXPIREAT MOVE PERSIST PEXPIRE PEXPIREAT RESTORE RESTORE-ASKING
			HDEL HEXPIRE HEXPIREAT HGETEX HINCRBY HINCRBYFLOAT HMSET HPERSIST HPEXPIRE HPEXPIREAT HSET HSETEX
			LINSERT LPUSH LPUSHX LSET LTRIM RPUSH RPUSHX
			GEOADD PFADD SADD SREM ZADD ZINCRBY ZREMRANGEBYLEX ZREMRANGEBYRANK ZREMRANGEBYSCORE
			XACK XACKDEL XADD XCFGSET XDEL XDELEX XIDMPRECORD XNACK XSETID XTRIM
			ARDEL ARDELRANGE ARINSERT ARMSET ARRING ARSEEK ARSET VADD VREM VSETATTR JSON.SET
			BF.ADD BF.INSERT BF.MADD CF.ADD CF.ADDNX CF.DEL CF.INSERT CF.INSERTNX CMS.INCRBY TOPK.ADD TOPK.INCRBY`,
		OneKey | Synchronizes: `
			DELEX DELIFEQ GETDEL GETSET HGETDEL HSETNX LPOP LREM RPOP SETNX SPOP XAUTOCLAIM XCLAIM ZPOPMAX ZPOPMIN ZREM`,
		Synchronizes: `
			BLMOVE BLMOVEM BLMPOP BLPOP BRPOP BRPOPLPUSH BZMOVE BZMPOP BZPOPMAX BZPOPMIN EVAL EVALSHA EXEC FCALL
			LMOVE LMOVEM LMPOP MSETNX RENAMENX RPOPLPUSH SMOVE XREADGROUP ZMOVE ZMOVEMEMBER ZMPOP`,
		ReadOnly | Stateful: `AUTH CLIENT HELLO MULTI RESET SELECT`,
		Flushes:             `DEBUG FLUSHALL FLUSHDB SFLUSH SWAPDB TRIMSLOTS`,
	} {
		for name := range strings.FieldsSeq(names) {
			c := Command{name, strings.ToLower(name), traits}
			all[c.Name], all[c.Lower] = c, c
		}
	}
	return all
}()

// CommandNamed returns the command with a name in any case.
func CommandNamed(name string) Command {
	if c, ok := commands[name]; ok {
		return c
	}
	name = strings.ToUpper(name)
	if c, ok := commands[name]; ok {
		return c
	}
	return Command{Name: name}
}

// DescribeCommand returns the traits of a command with these arguments.
func DescribeCommand(parts []string) Command {
	c := CommandNamed(parts[0])
	switch c.Name {
	case "SET", "JSON.SET", "MSETEX": // a conditional write is a lock or a compare-and-swap
		if HasOption(parts[min(3, len(parts)):], "NX", "GET", "IFEQ", "IFNE", "IFDEQ", "IFDNE") {
			c.Traits |= Synchronizes
		}
	case "HSETEX":
		if HasOption(parts, "FNX") {
			c.Traits |= Synchronizes
		}
	case "EXISTS":
		if len(parts) != 2 {
			c.Traits &^= Cacheable
		}
	case "SORT_RO":
		if HasOption(parts[min(2, len(parts)):], "BY", "GET") {
			c.Traits &^= Cacheable
		}
	case "FUNCTION": // loading or deleting a library changes the replies of FCALL_RO
		if HasOption(parts[1:min(2, len(parts))], "DELETE", "FLUSH", "LOAD", "RESTORE") {
			c.Traits |= Flushes
		}
	}
	return c
}

// commandKeys returns the keys of a command. If their positions are unknown, it returns all arguments.
func commandKeys(c Command, parts []string) []string {
	args := parts[1:]
	switch c.Name {
	case "EVAL", "EVALSHA", "EVAL_RO", "EVALSHA_RO", "FCALL", "FCALL_RO", "BLMPOP", "BZMPOP":
		return counted(args[min(1, len(args)):])
	case "LMPOP", "ZMPOP":
		return counted(args)
	case "BLPOP", "BRPOP", "BZPOPMAX", "BZPOPMIN":
		return args[:max(len(args)-1, 0)]
	case "BLMOVE", "BLMOVEM", "BRPOPLPUSH", "BZMOVE", "LMOVE", "LMOVEM", "SMOVE", "ZMOVE", "ZMOVEMEMBER":
		return args[:min(2, len(args))]
	case "XREAD", "XREADGROUP":
		if c.Name == "XREADGROUP" {
			args = args[min(3, len(args)):] // a group or consumer may have the name STREAMS
		}
		streams := args[1+slices.IndexFunc(args, func(arg string) bool { return strings.EqualFold(arg, "STREAMS") }):]
		return streams[:len(streams)/2]
	}
	if c.Is(OneKey) {
		return args[:min(1, len(args))]
	}
	return args
}

// PossibleKeys returns the arguments that may name a key which the command reads or writes. It leaves out values,
// members and other names that a program chooses, because those can be spelled like a cached key.
//
// Unlike commandKeys, it parses no count or keyword, so it never misses a key. It returns all arguments of a script,
// which may take keys from ARGV.
func PossibleKeys(c Command, parts []string) []string {
	args := parts[1:]
	upTo := func(n int) int { return min(n, len(args)) }
	switch {
	case c.Is(NoKeys | Flushes):
		return nil
	case c.Is(OneKey):
		return args[:upTo(1)]
	}
	switch c.Name {
	case "MSET", "MSETNX": // key value ...
		return everyOther(args)
	case "MSETEX": // numkeys key value ...
		return everyOther(args[upTo(1):])
	case "GEOSEARCHSTORE", "SMOVE", "ZMOVEMEMBER": // key key ... member
		return args[:upTo(2)]
	case "GEORADIUSBYMEMBER": // key member ... STORE key
		return slices.Concat(args[:upTo(1)], args[upTo(2):])
	case "XGROUP", "XINFO": // subcommand key group consumer
		return args[upTo(1):upTo(2)]
	case "XREADGROUP": // GROUP group consumer ... STREAMS key ...
		return args[upTo(3):]
	}
	return args
}

// everyOther returns the keys of alternating keys and values.
func everyOther(pairs []string) []string {
	keys := make([]string, 0, (len(pairs)+1)/2)
	for i := 0; i < len(pairs); i += 2 {
		keys = append(keys, pairs[i])
	}
	return keys
}

// counted takes arguments of the form "numkeys key [key ...] ...", and returns the keys. It returns nil if numkeys is
// invalid.
func counted(args []string) []string {
	if len(args) > 0 {
		if n, err := strconv.Atoi(args[0]); err == nil && n >= 0 && n < len(args) {
			return args[1 : 1+n]
		}
	}
	return nil
}

// HasOption reports whether one of the options is one of the names, in any case.
func HasOption(options []string, names ...string) bool {
	return slices.ContainsFunc(options, func(option string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return len(option) == len(name) && strings.EqualFold(option, name) })
	})
}

// KeyAt returns the index in parts of the key of a cacheable command. It returns 0 for MGET and JSON.MGET, for a script
// that does not name exactly one key, and for a command without arguments.
func KeyAt(parts []string) int {
	if len(parts) < 2 {
		return 0
	}
	switch parts[0] {
	case "MGET", "JSON.MGET":
		return 0
	case "EVAL_RO", "EVALSHA_RO", "FCALL_RO":
		if len(parts) < 4 || parts[2] != "1" {
			return 0
		}
		return 3
	}
	return 1
}

// TTLUnit returns the unit of TTL or PTTL, and 0 for other commands.
func TTLUnit(parts []string) time.Duration {
	if len(parts) != 2 {
		return 0
	}
	switch parts[0] {
	case "TTL", "ttl":
		return time.Second
	case "PTTL", "pttl":
		return time.Millisecond
	}
	return 0
}
