// Package differentialtest compares the drop-in clients with plain go-redis and rueidis on random command sequences.
package differentialtest_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

var (
	firstSeed = flag.Uint64("seed", 1, "the first seed of TestDifferential")
	seeds     = flag.Uint64("seeds", 1, "how many seeds TestDifferential runs")
)

// TestDifferential sends one random command sequence from three cached clients to one server, and from a plain client to another.
//
// Writes, transactions and reads that skip L1 must get the plain client's reply. A cached read may get an older one, as
// docs/guarantees.md allows. That reply must be from one moment, and not from before the client's last write or read of those
// keys, its last synchronising command, or its last fence. Stalled tracking connections keep old replies in L1.
func TestDifferential(t *testing.T) {
	for _, setup := range setups {
		for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
			t.Run(fmt.Sprintf("%s/seed=%d", setup.name, seed), func(t *testing.T) {
				t.Parallel()
				d := &differential{T: t, random: rand.New(rand.NewPCG(seed, 0)), plain: setup.plain(t, redistest.Start(t, redistest.Config{}))}
				server := setup.startServer(t)
				for range 3 {
					d.clients = append(d.clients, &observer{cachedClient: setup.cached(t, server), floor: make(map[string]int)})
				}
				d.snapshot()
				for range 2500 {
					d.step()
				}
				d.finish(server)
			})
		}
	}
}

// A command is its words.
type command []string

// isKey reports whether a word is a key. Only those that begin with "test:" are under the prefix.
func isKey(word string) bool {
	return strings.HasPrefix(word, "test:") || strings.HasPrefix(word, "other:")
}

func (c command) keys() []string { return lists.Filter(c, isKey) }

// readIndex returns the index of the command in reads, or -1.
func (c command) readIndex() int {
	return slices.IndexFunc(reads, func(read command) bool { return slices.Equal(read, c) })
}

func (c command) String() string { return strings.Join(c, " ") }

// parse splits templates at semicolons. $a is the key "test:{t}a", and all keys share a cluster slot.
func parse(templates string) (commands []command) {
	for template := range strings.SplitSeq(strings.NewReplacer("$x", "other:{t}x", "$", "test:{t}").Replace(templates), ";") {
		commands = append(commands, strings.Fields(template))
	}
	return commands
}

var (
	// The keys a, b and x are usually strings, h a hash, l a list, s a set and z a sorted set.
	reads = parse(`GET $a; GET $b; GET $x; GET $h; MGET $a $b; MGET $b $x $h $b; STRLEN $a; GETRANGE $a 0 1; GETRANGE $a 1 -1; BITCOUNT $b;
		TYPE $a; TYPE $l; EXISTS $a; TTL $a; TTL $h; HGET $h f1; HGET $h f2; HGET $a f1; HMGET $h f1 f3; HGETALL $h; HLEN $h; HEXISTS $h f2;
		HKEYS $h; LRANGE $l 0 -1; LINDEX $l 0; LLEN $l; SMEMBERS $s; SISMEMBER $s 1; SCARD $s; ZRANGE $z 0 -1; ZSCORE $z m1; ZRANK $z m2; ZCARD $z`)

	// All keys of a write change, or may. # is a random digit from 1 to 3, and @ is the number of the step.
	writes = parse(`SET $a @; SET $b @ EX #0000; SET $a @ KEEPTTL; SET $x @; SETEX $a #0000 @; MSET $a @ $b @; MSET $b @ $x @; APPEND $a #; INCR $b;
		SETRANGE $a # @; SETBIT $b # 1; GETEX $a EX #0000; GETEX $a PERSIST; EXPIRE $a #0000; EXPIRE $h #0000; PERSIST $a; PEXPIREAT $a 1;
		DEL $a; UNLINK $b $h; DEL $l $s $z; RENAME $a $b; RENAME $h $a; RENAME $x $a; HSET $h f# @; HSET $h f1 @ f3 @; HDEL $h f#; HINCRBY $h f# 1;
		HSET $a f1 @; RPUSH $l @; LSET $l 0 @; LTRIM $l 1 -1; SADD $s #; SREM $s #; ZADD $z @ m#; ZINCRBY $z 0.5 m#; ZREM $z m#`)

	// Each of these orders later reads, unless its reply is nil.
	synchronisers = parse(`SET $lock@ held NX; SET other:{t}lock@ held NX; LPOP $l; EVAL return(redis.call('SET',KEYS[1],ARGV[1])) 1 $a @;
		EVAL return(1) 1 $x`)
)

// An observer is a cached client, and what it must know.
type observer struct {
	cachedClient
	floor   map[string]int // by key: the oldest version that a read may return
	ordered int            // the same for all keys
	stalled bool
}

// A differential is one run. A version is an index of history.
type differential struct {
	*testing.T
	random  *rand.Rand
	plain   driver
	clients []*observer
	history [][]string // the plain client's replies to all reads, after each write
	trace   []string
	stale   int
}

func (d *differential) now() int { return len(d.history) - 1 }

func (d *differential) snapshot() {
	d.history = append(d.history, d.plain.send(d.Context(), d.T, pipeline, reads))
}

func (d *differential) pick(from []command) command {
	picked := slices.Clone(from[d.random.IntN(len(from))])
	for i, word := range picked {
		picked[i] = strings.NewReplacer("#", strconv.Itoa(1+d.random.IntN(3)), "@", strconv.Itoa(len(d.trace))).Replace(word)
	}
	return picked
}

// batch returns two to five commands, of which about the given percentage are writes.
func (d *differential) batch(writePercent int) []command {
	commands := make([]command, 2+d.random.IntN(4))
	for i := range commands {
		if commands[i] = d.pick(reads); d.random.IntN(100) < writePercent {
			commands[i] = d.pick(writes)
		}
	}
	return commands
}

func (d *differential) step() {
	c := d.clients[d.random.IntN(len(d.clients))]
	switch dice := d.random.IntN(200); {
	case dice < 140: // the same read again is a hit
		read := d.pick(reads)
		for range 1 + d.random.IntN(3) {
			d.run(c, single, read)
		}
	case dice < 160:
		d.run(c, pipeline, d.batch(0)...)
	case dice < 166:
		d.run(c, uncached, d.pick(reads))
	case dice < 186:
		d.run(c, single, d.pick(writes))
	case dice < 190:
		d.run(c, pipeline, d.batch(40)...)
	case dice < 192:
		d.run(c, transaction, d.batch(50)...)
		c.ordered = d.now()
	case dice < 194:
		if replies := d.run(c, single, d.pick(synchronisers)); replies[0] != nilReply && !strings.HasPrefix(replies[0], errorReply) {
			c.ordered = d.now()
		}
	default:
		d.fence(c)
		if c.stalled = c.faults != nil && d.random.IntN(3) > 0; c.stalled {
			c.faults.Stall(nearcachetest.Links, nearcachetest.ToClient)
		}
	}
}

func (d *differential) fence(c *observer) {
	if c.stalled {
		c.faults.Heal()
	}
	d.trace = append(d.trace, fmt.Sprintf("version %d, client %d: fence", d.now(), slices.Index(d.clients, c)))
	c.fence(d.T)
	c.ordered = d.now()
}

// run sends commands from a cached client, and judges each reply.
func (d *differential) run(c *observer, via path, commands ...command) []string {
	replies := c.send(d.Context(), d.T, via, commands)
	d.trace = append(d.trace, fmt.Sprintf("version %d, client %d, %s: %q -> %q", d.now(), slices.Index(d.clients, c), via, commands, replies))
	for i, cmd := range commands {
		version := d.now()
		switch read := cmd.readIndex(); {
		case read < 0:
			d.want(cmd, replies[i], d.plain.send(d.Context(), d.T, single, commands[i:i+1])[0])
			d.snapshot()
			version = d.now()
		case via == uncached || via == transaction:
			d.want(cmd, replies[i], d.history[version][read])
		default:
			version = d.versionOf(c, read, replies[i])
		}
		for _, key := range cmd.keys() {
			c.floor[key] = version
		}
	}
	return replies
}

// versionOf returns the oldest version that the client may see and that explains a reply.
func (d *differential) versionOf(c *observer, read int, reply string) int {
	oldest := c.ordered
	for _, key := range reads[read].keys() {
		oldest = max(oldest, c.floor[key])
	}
	if reply != d.history[d.now()][read] {
		d.stale++
	}
	for version := oldest; version <= d.now(); version++ {
		if d.history[version][read] == reply {
			return version
		}
	}
	d.fail("%s is %s, which no version from %d on explains; it is now %s", reads[read], reply, oldest, d.history[d.now()][read])
	return 0
}

func (d *differential) want(cmd command, got, want string) {
	if got != want {
		d.fail("%s is %s, and %s without the cache", cmd, got, want)
	}
}

func (d *differential) fail(format string, args ...any) {
	d.Fatalf("%s, after:\n%s", fmt.Sprintf(format, args...), strings.Join(d.trace[max(0, len(d.trace)-40):], "\n"))
}

// finish compares the final data, and checks that the run has tested the cache.
func (d *differential) finish(server *redistest.Server) {
	var hits uint64
	for _, c := range d.clients {
		d.fence(c)
		d.run(c, pipeline, reads...)
		hits += c.hits()
	}
	keys, err := server.Command(d.Context(), "DBSIZE").AsInt64()
	testutil.Check(d, err)
	d.want(command{"DBSIZE"}, strconv.FormatInt(keys, 10), d.plain.send(d.Context(), d.T, single, parse("DBSIZE"))[0])
	d.Logf("%d versions, %d hits, %d stale replies", len(d.history), hits, d.stale)
	if hits < 100 || d.clients[0].faults != nil && d.stale == 0 {
		d.Error("the run has too few hits or no stale reply, so it proves nothing")
	}
}
