package goredis_test

import (
	"context"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/base/causal"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// These tests cover the copies of whole hashes and sets, for both libraries.

func TestCopyAnswersLikeRedis(t *testing.T) {
	inWholeScenes(t, nearcache.Options{}, func(s wholeScene) {
		const odd = "\x00\xff\r\n"
		s.server.Do(s, "HSET", "test:hash", "a", "", "", "empty", odd, "\x00", "7", "007")
		s.server.Do(s, "SADD", "test:set", "a", "", odd, "7")
		s.server.Do(s, "SADD", "test:numbers", "7", "0")
		plain, plainRueidis := plainClient(s, s.server), s.server.Client(s)
		compare := func(parts ...string) {
			want, err := typedRead(s.Context(), plain, parts...)
			if s.library == "rueidis" {
				command := plainRueidis.B().Arbitrary(parts...).Build()
				want, err = plainRueidis.Do(s.Context(), command).ToAny()
			}
			check(s, err, redis.Nil, rueidis.Nil)
			if err != nil {
				want = nil
			}
			if got, hit := s.read(parts...); !hit || !reflect.DeepEqual(got, want) {
				s.Errorf("%q returned %#v (hit: %t), want %#v", parts, got, hit, want)
			}
		}
		ofHash, ofSet := []string{"hlen", "hmget", "hget", "hexists"}, []string{"scard", "smismember", "sismember"}
		for key, commands := range map[string][]string{
			"test:hash": ofHash, "test:no hash": ofHash, "test:set": ofSet, "test:numbers": ofSet, "test:no set": ofSet,
		} {
			fields := []string{"a", "", odd, "7", "07", "+7", "-0", "a"}
			for _, command := range commands[1:] {
				s.awaitCopy(command, key)
				for _, field := range fields {
					compare(command, key, field)
				}
			}
			compare(append([]string{commands[1], key}, fields...)...)
			s.read(commands[0], key)
			compare(commands[0], key)
		}
	})
}

// Whatever shows a write or follows one, the copy no longer answers from before it.
func TestCopyKeepsReadsInOrder(t *testing.T) {
	t.Parallel()
	for name, step := range map[string]func(wholeScene) context.Context{
		"a lock": func(s wholeScene) context.Context {
			check(s, s.rdb.SetNX(s.Context(), "lock", 1, 0).Err())
			return s.Context()
		},
		"an own write": func(s wholeScene) context.Context {
			check(s, s.rdb.HSet(s.Context(), wholeKey, "other", 1).Err())
			return s.Context()
		},
		"another command": func(s wholeScene) context.Context {
			s.read("hvals", wholeKey)
			return s.Context()
		},
		"another part": func(s wholeScene) context.Context {
			s.read("hmget", wholeKey, "0")
			return s.Context()
		},
		"a message": func(s wholeScene) context.Context {
			s.Cleanup(causal.End)
			return causal.Begin(s.Context(), &causal.Event{At: time.Now()})
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWholeScenes(t, nearcache.Options{}, func(s wholeScene) {
				setFields(s.T, s.server, wholeKey, 3, "old")
				s.awaitCopy("hget", wholeKey)
				s.proxy.Hold(harness.LinkReplies)
				setFields(s.T, s.server, wholeKey, 3, "new")
				s.want("old", true, "hget", wholeKey, "1")
				if got, err := s.result(step(s), "hget", wholeKey, "1"); got != "new" {
					s.Errorf("read %v, %v", got, err)
				}
				s.want("new", false, "hget", wholeKey, "2")
			})
		})
	}
}

// tearCopy makes L1 hold a copy whose first page is from before a write. The write's invalidation is held up.
func tearCopy(s wholeScene) {
	setFields(s.T, s.server, wholeKey, manyFields, "old")
	s.fence()
	s.duringCopy(func() {
		s.proxy.Hold(harness.LinkReplies)
		setFields(s.T, s.server, wholeKey, manyFields, "new")
	})
	s.awaitCopier()
	s.read("hmget", wholeKey, s.newName()) // Redis and the copy agree on this
}

func TestCopyIsFromOneMoment(t *testing.T) {
	inWholeScenes(t, nearcache.Options{}, func(s wholeScene) {
		tearCopy(s)
		s.commonValue()
	})
}

func TestServeStaleUsesOnlyACopyFromOneMoment(t *testing.T) {
	options := nearcache.Options{OnDisconnect: nearcache.ServeStale, StaleLimit: time.Hour}
	inWholeScenes(t, options, func(s wholeScene) {
		const intact = "test:intact"
		setFields(s.T, s.server, intact, 3, "old")
		s.awaitCopy("hget", intact)
		tearCopy(s)
		s.proxy.RefuseLinks(true)
		harness.AwaitDown(s, s.near.Client())
		s.commonValue()

		setFields(s.T, s.server, intact, 3, "new")
		if got, _ := s.read("hget", intact, "1"); got != "old" {
			s.Errorf("the intact copy has not answered: read %v", got)
		}
	})
}

func TestCopyAnswersNoDeniedCommand(t *testing.T) {
	inWholeScenes(t, nearcache.Options{}, func(s wholeScene) {
		setFields(s.T, s.server, wholeKey, 3, "v")
		s.server.Do(s, "ACL", "SETUSER", "default", "-hexists")
		s.awaitCopy("hget", wholeKey)
		for range 3 {
			s.fence()
			_, err := s.result(s.Context(), "hexists", wholeKey, "1")
			harness.Mentions(s, err, "NOPERM")
		}
	})
}

// Each refusal doubles the misses before the next attempt, and the replies still hit on their own.
func TestDeniedCopyIsSeldomTried(t *testing.T) {
	t.Parallel()
	for _, denied := range []string{"memory", "hlen", "hscan"} {
		t.Run(denied, func(t *testing.T) {
			s := oneServerScene(t, "rueidis", nearcache.Options{})
			setFields(t, s.server, wholeKey, 3, "v")
			s.server.Do(t, "ACL", "SETUSER", "default", "-"+denied)
			for range 1000 {
				s.want(nil, false, "hget", wholeKey, s.newName())
			}
			untilHit(t, s.near, func() { s.read("hget", wholeKey, "1") })
			if attempts := s.proxy.Count("MEMORY"); attempts > 5 {
				t.Errorf("%d attempts", attempts)
			}
		})
	}
}

// A program may parse SISMEMBER into an integer. That reply is cached on its own, and leaves the copy alone.
func TestCopyBesideAnUnusualType(t *testing.T) {
	t.Parallel()
	s := oneServerScene(t, "go-redis", nearcache.Options{})
	s.server.Do(t, "SADD", wholeKey, "a", "b")
	s.awaitCopy("smismember", wholeKey)
	untilHit(t, s.near, func() {
		cmd := redis.NewIntCmd(t.Context(), "sismember", wholeKey, "a")
		if err := s.rdb.Process(t.Context(), cmd); cmd.Val() != 1 {
			t.Fatalf("read %d, %v", cmd.Val(), err)
		}
	})
	s.fence()
	if _, hit := s.read("smismember", wholeKey, "b"); !hit {
		t.Error("the copy is gone")
	}
}

// imitateFieldTTL makes HPTTL report a TTL for the field "7", on any server.
func imitateFieldTTL(s wholeScene, milliseconds int) {
	script := fmt.Sprintf(`
local ttls = {}
for i, field in ipairs(ARGV) do ttls[i] = field == '7' and %d or -1 end
return ttls`, milliseconds)
	s.proxy.SetIntercept(func(args []string) ([]string, bool) {
		if args[0] == "HPTTL" {
			return append([]string{"EVAL", script, "1", args[1]}, args[4:]...), true
		}
		return args, true
	})
}

func TestCopyExpires(t *testing.T) {
	t.Parallel()
	const life = 10 * time.Minute
	for name, expire := range map[string]func(wholeScene){
		"with its key":         func(s wholeScene) { s.server.Do(s, "EXPIRE", wholeKey, "600") },
		"with its first field": func(s wholeScene) { imitateFieldTTL(s, int(life.Milliseconds())) },
	} {
		t.Run(name, func(t *testing.T) {
			s := oneServerScene(t, "rueidis", nearcache.Options{})
			setFields(t, s.server, wholeKey, manyFields, "v")
			expire(s)
			s.awaitCopy("hget", wholeKey)
			result := s.doCache(t.Context(), time.Hour, "hget", wholeKey, "7")
			left := time.Duration(result.CachePTTL()) * time.Millisecond
			if !result.IsCacheHit() || left < life/2 || left > life+time.Second {
				t.Errorf("hit: %t, with %v left", result.IsCacheHit(), left)
			}
		})
	}
}

// The field expires between its page and HPTTL. Redis may announce that much later.
func TestNoCopyWithAnExpiredField(t *testing.T) {
	t.Parallel()
	s := oneServerScene(t, "rueidis", nearcache.Options{})
	setFields(t, s.server, wholeKey, 10, "v")
	imitateFieldTTL(s, -2)
	s.missUntil("a scan", "hget", wholeKey, func() bool { return s.proxy.Count("HSCAN") > 0 })
	s.awaitCopier()
	for range 3 {
		s.fence()
		s.want(nil, false, "hget", wholeKey, s.newName())
	}
}

func TestCopyObeysTheTTLOfDoCache(t *testing.T) {
	t.Parallel()
	s := oneServerScene(t, "rueidis", nearcache.Options{})
	setFields(t, s.server, wholeKey, 3, "v")
	s.awaitCopy("hget", wholeKey)
	result := s.doCache(t.Context(), 10*time.Minute, "hget", wholeKey, "1")
	if left := time.Duration(result.CachePTTL()) * time.Millisecond; !result.IsCacheHit() || left > 11*time.Minute {
		t.Errorf("hit: %t, with %v left", result.IsCacheHit(), left)
	}
	for _, ttl := range []time.Duration{0, time.Nanosecond} {
		s.fence()
		if s.doCache(t.Context(), ttl, "hget", wholeKey, "1").IsCacheHit() {
			t.Errorf("a hit with a TTL of %v", ttl)
		}
	}
}

func TestDerivedValueOfACopyIsKept(t *testing.T) {
	inWholeScenes(t, nearcache.Options{}, func(s wholeScene) {
		computed := 0
		values, err := derived.New(s.near.Client(), derived.Config[string, string]{
			Name: "fields", Timeout: slow,
			Compute: func(ctx context.Context, field string) (string, error) {
				computed++
				value, err := s.result(ctx, "hget", wholeKey, field)
				return fmt.Sprint(value), err
			},
		})
		check(s, err)
		for _, want := range []string{"old", "new"} {
			setFields(s.T, s.server, wholeKey, 3, want)
			s.awaitCopy("hget", wholeKey)
			computed = 0
			for range 5 {
				if got, err := values.Get(s.Context(), "1"); got != want || computed != 1 {
					s.Fatalf("read %q, %v after %d computations, want %q", got, err, computed, want)
				}
			}
		}
	})
}

// As without a copy, only the first read of a field after a lock goes to Redis.
func TestFieldOfACopyHitsAgainAfterALock(t *testing.T) {
	inWholeScenes(t, nearcache.Options{}, func(s wholeScene) {
		setFields(s.T, s.server, wholeKey, 3, "v")
		s.awaitCopy("hget", wholeKey)
		s.proxy.Hold(harness.LinkReplies)
		for range 3 {
			check(s, s.rdb.SetNX(s.Context(), "lock", 1, 0).Err())
			s.want("v", false, "hget", wholeKey, "1")
			s.want("v", true, "hget", wholeKey, "1")
		}
	})
}

func TestNoCopyThatCostsTooMuch(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ fields, valueBytes, misses int }{
		"compact in Redis, but not in L1": {500, 1, 90},
		"large values":                    {20, 10_000, 300},
		"beyond a quarter of MaxBytes":    {30, 10_000, 1500},
	} {
		t.Run(name, func(t *testing.T) {
			s := oneServerScene(t, "rueidis", nearcache.Options{MaxBytes: 1 << 20})
			setFields(t, s.server, wholeKey, c.fields, strings.Repeat("v", c.valueBytes))
			s.fence()
			for range c.misses {
				s.read("hget", wholeKey, s.newName())
			}
			s.awaitCopier()
			probes, scans := s.proxy.Count("MEMORY", "USAGE", wholeKey), s.proxy.Count("HSCAN", wholeKey)
			if probes == 0 || scans > 0 {
				t.Errorf("%d probes and %d scans", probes, scans)
			}
		})
	}
}

// missBetweenWrites changes wholeKey, and then reads fields that were never read.
func (s wholeScene) missBetweenWrites(misses int) {
	s.server.Do(s, "HSET", wholeKey, "0", s.newName())
	s.fence()
	for range misses {
		s.read("hget", wholeKey, s.newName())
	}
}

// Each disturbance raises the price of a copy above the misses between two writes.
func TestCopiesReturnAfterADisturbance(t *testing.T) {
	t.Parallel()
	const misses = 50
	for name, disturb := range map[string]func(s wholeScene) (end []string){
		"the hash was large": func(s wholeScene) []string {
			setFields(s.T, s.server, wholeKey, manyFields, "v")
			return []string{"DEL", wholeKey}
		},
		"attempts have failed": func(s wholeScene) []string {
			s.server.Do(s, "ACL", "SETUSER", "default", "-memory")
			return []string{"ACL", "SETUSER", "default", "+memory"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := oneServerScene(t, "rueidis", nearcache.Options{})
			end := disturb(s)
			s.missBetweenWrites(misses)
			s.awaitCopier()
			s.server.Do(t, end...)
			harness.Eventually(t, "a copy", func() bool {
				s.missBetweenWrites(misses)
				return s.proxy.Count("HSCAN", wholeKey) > 0
			})
		})
	}
}

// A hash that changes too often to earn its copy gets about one probe for the misses that a copy would cost.
func TestHashThatStaysLargeIsSeldomProbed(t *testing.T) {
	t.Parallel()
	const writes, misses, price = 40, 50, manyFields * 96 / 512
	s := oneServerScene(t, "rueidis", nearcache.Options{})
	setFields(t, s.server, wholeKey, manyFields, "v")
	for range writes {
		s.missBetweenWrites(misses)
	}
	probes, scans := s.proxy.Count("MEMORY", "USAGE", wholeKey), s.proxy.Count("HSCAN", wholeKey)
	if most := 1 + writes*misses/(price-misses); probes > most || scans > 0 {
		t.Errorf("%d probes and %d scans, want at most %d and none", probes, scans, most)
	}
}

func TestCopyCountsTowardsMaxBytes(t *testing.T) {
	t.Parallel()
	s := oneServerScene(t, "rueidis", nearcache.Options{})
	const fields, valueBytes = 600, 1000
	setFields(t, s.server, wholeKey, fields, strings.Repeat("v", valueBytes))
	s.awaitCopy("hget", wholeKey)
	if info := s.near.Client().Stats().Local; info.Bytes < fields*valueBytes {
		t.Errorf("L1 counts %d bytes", info.Bytes)
	}
	if pages := s.proxy.Count("HSCAN"); pages < 3 {
		t.Errorf("600 kB came in %d pages", pages)
	}
}

// Each key is dropped as soon as it has paid for its copy, so no copy is ever of use.
func TestWastedCopiesStayWithinTheAllowance(t *testing.T) {
	t.Parallel()
	const keys, readsOfEach, coldAllowance = 150, 45, 832
	s := oneServerScene(t, "rueidis", nearcache.Options{})
	for key := range keys {
		setFields(t, s.server, wholeKey+strconv.Itoa(key), 220, "v")
	}
	s.fence()
	for i := range keys * readsOfEach {
		s.doCache(t.Context(), time.Hour, "hget", wholeKey+strconv.Itoa(i/readsOfEach), s.newName())
	}
	sent := s.proxy.Requests(func(r harness.Request) bool { return !r.Is("PING") || r.Link })
	const opening = 50
	if len(sent) > keys*readsOfEach*9/8+coldAllowance+opening || s.proxy.Count("HSCAN") == 0 {
		t.Errorf("%d commands, with %d scans, for %d reads", len(sent), s.proxy.Count("HSCAN"), keys*readsOfEach)
	}
}

// hitPair returns the same read of a key with a copy, and of a key whose reply L1 holds on its own.
func hitPair(s wholeScene) (fromCopy, ordinary func()) {
	const other = "test:other"
	setFields(s.T, s.server, wholeKey, 3, "value")
	setFields(s.T, s.server, other, 3, "value")
	s.awaitCopy("hget", wholeKey)
	untilHit(s, s.near, func() { s.read("hget", other, "1") })
	ctx, c := s.Context(), s.rueidis()
	read := func(key string) func() {
		if s.library == "go-redis" {
			return func() { s.rdb.HGet(ctx, key, "1") }
		}
		command := c.B().Hget().Key(key).Field("1").Cache().Pin()
		return func() { c.DoCache(ctx, command, time.Hour) }
	}
	return read(wholeKey), read(other)
}

func TestHitOfACopyAllocatesNoMore(t *testing.T) {
	for _, library := range bothLibraries {
		t.Run(library, func(t *testing.T) {
			fromCopy, ordinary := hitPair(oneServerScene(t, library, nearcache.Options{}))
			if got, want := testing.AllocsPerRun(1000, fromCopy), testing.AllocsPerRun(1000, ordinary); got > want {
				t.Errorf("%v allocations, against %v", got, want)
			}
		})
	}
}

// wantNewCopy checks that neither library mixes values, until both read "new" from a copy.
func wantNewCopy(s wholeScene) {
	for _, library := range bothLibraries {
		s := s.with(library)
		harness.Eventually(s, "the new value", func() bool {
			s.awaitCopy("hmget", wholeKey)
			return s.commonValue() == "new"
		})
	}
}

func TestSentinelFailoverDuringACopy(t *testing.T) {
	t.Parallel()
	group := redistest.StartSentinel(t, redistest.SentinelConfig{})
	setFields(t, group.Servers[0], wholeKey, manyFields, "old")
	s := newWholeScene(t, nearcache.Options{}, func(dial dialFunc) redis.UniversalClient {
		return redis.NewFailoverClient(&redis.FailoverOptions{
			MasterName: redistest.SentinelMaster, SentinelAddrs: group.Addresses(), ReadTimeout: slow, Dialer: dial,
		})
	})
	s.duringCopy(func() {
		check(t, group.Failover(harness.Bounded(t)))
		setFields(t, group.Servers[1], wholeKey, manyFields, "new")
	})
	wantNewCopy(s)
}

func TestClusterChangesDuringACopy(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{})
	slot, err := cluster.Slot(t.Context(), wholeKey)
	check(t, err)
	for name, move := range map[string]func(t *testing.T, owner *redistest.Server) *redistest.Server{
		"a failover": func(t *testing.T, owner *redistest.Server) *redistest.Server {
			replica, err := cluster.ReplicaOf(t.Context(), owner)
			check(t, err)
			check(t, cluster.Failover(harness.Bounded(t), replica, ""))
			return replica
		},
		"a slot migration": func(t *testing.T, owner *redistest.Server) *redistest.Server {
			primaries, err := cluster.Primaries(t.Context())
			check(t, err)
			target := primaries[0]
			if target == owner {
				target = primaries[1]
			}
			check(t, cluster.MigrateSlot(harness.Bounded(t), slot, target))
			return target
		},
	} {
		t.Run(name, func(t *testing.T) {
			check(t, cluster.AwaitStable(harness.Bounded(t)))
			owner, err := cluster.Owner(t.Context(), slot)
			check(t, err)
			setFields(t, owner, wholeKey, manyFields, "old")
			s := newWholeScene(t, nearcache.Options{}, func(dial dialFunc) redis.UniversalClient {
				return redis.NewClusterClient(&redis.ClusterOptions{Addrs: cluster.Addresses(), ReadTimeout: slow, Dialer: dial})
			})
			s.duringCopy(func() { setFields(t, move(t, owner), wholeKey, manyFields, "new") })
			wantNewCopy(s)
		})
	}
}

func TestCopiesInARing(t *testing.T) {
	t.Parallel()
	servers := map[string]*redistest.Server{}
	addresses := map[string]string{}
	for _, name := range []string{"a", "b"} {
		servers[name] = redistest.Start(t, redistest.Config{})
		addresses[name] = servers[name].Addr()
	}
	ring := redis.NewRing(&redis.RingOptions{Addrs: addresses, ReadTimeout: slow, HeartbeatFrequency: time.Hour})
	s := newWholeScene(t, nearcache.Options{}, func(dialFunc) redis.UniversalClient { return ring })
	owners := ring.Options().NewConsistentHash([]string{"a", "b"})
	for _, key := range harness.Numbered(wholeKey, 6) {
		for name, server := range servers {
			setFields(t, server, key, 3, name)
		}
		s.awaitCopy("hget", key)
		s.want(owners.Get(key), true, "hget", key, "1")
		setFields(t, servers[owners.Get(key)], key, 3, "new")
		s.fence()
		s.want("new", false, "hget", key, "1")
	}
}
