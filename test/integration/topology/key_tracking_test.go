package topology_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/mirror"
)

// wantRegistered fills L1 by each kind of read. Another program's write must then evict every entry.
func wantRegistered(t *testing.T, node *nearcache.Client, cache *nearcache.Cache[string], set func(key, value string)) {
	t.Helper()
	keys := Numbered("k", 40)
	for name, read := range map[string]func(){
		"GetMany": func() { _, _ = cache.GetMany(t.Context(), keys) },
		"concurrent reads": func() {
			var readers sync.WaitGroup
			for _, key := range keys {
				readers.Go(func() { _, _ = cache.Get(t.Context(), key) })
			}
			readers.Wait()
		},
	} {
		for _, key := range keys {
			set(key, name)
		}
		Fence(t, node)
		for _, key := range keys {
			Eventually(t, name+" fills L1", func() bool { read(); return InLocal(cache, key) })
		}
		for _, key := range keys {
			set(key, "new")
		}
		Fence(t, node)
		for _, key := range keys {
			Want(t, cache, key, "new")
		}
	}
}

func TestKeyTrackingInAnotherDatabase(t *testing.T) {
	t.Parallel()
	options := OptionsFor(StartRedis(t))
	options.Redis.SelectDB = 3
	peer := StringCache(t, Open(t, options), nil)
	TrackKeys(&options)
	node := Open(t, options)
	wantRegistered(t, node, StringCache(t, node, nil), func(key, value string) {
		Check(t, peer.Set(t.Context(), key, value))
	})
}

// Each read finds registered keys that have expired. Redis 6.2 would put their pushes inside the reply to MGET.
func TestKeyTrackingWithItemsThatExpire(t *testing.T) {
	t.Parallel()
	const ttl = 100 * time.Millisecond
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "DEBUG", "SET-ACTIVE-EXPIRE", "0")
	options := OptionsFor(server)
	TrackKeys(&options)
	node := Open(t, options)
	echo := func(_ context.Context, key string) (string, error) { return key, nil }
	cache := NewCache(t, node, nearcache.Config[string]{TTL: ttl, Load: echo})
	keys := Numbered("k", 40)
	page := func() {
		values, err := cache.GetMany(Bounded(t), keys)
		Check(t, err)
		for _, key := range keys {
			if values[key] != key {
				t.Errorf("%q has the value %q", key, values[key])
			}
		}
	}
	singles := func() {
		var readers sync.WaitGroup
		for _, key := range keys {
			readers.Go(func() {
				if value, err := cache.Get(Bounded(t), key); err != nil || value != key {
					t.Errorf("%q has the value %q, %v", key, value, err)
				}
			})
		}
		readers.Wait()
	}
	for _, read := range []func(){page, page, singles, singles, page} {
		read() // it loads
		read() // it registers the stored values
		AwaitPast(time.Now().Add(ttl + time.Millisecond))
	}
	if usesMGET := Calls(t, server, "mget") > 0; usesMGET != server.Version().AtLeast(7, 0) {
		t.Errorf("%v: the node has sent MGET: %v", server.Version(), usesMGET)
	}
	if link := node.Stats().Link; link.Reconnects > 0 {
		t.Errorf("the tracking connection was lost: %+v", link)
	}
}

func TestKeyTrackingLeavesNoAbsentKeyInRedis(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	options := OptionsFor(server)
	TrackKeys(&options)
	node := Open(t, options)
	_, err := StringCache(t, node, nil).GetMany(Bounded(t), Numbered("absent", 100))
	Check(t, err)
	server.Do(t, "CONFIG", "SET", "maxmemory", "1") // so that no lease is set
	loading := NewCache(t, node, nearcache.Config[string]{Name: "loading", Prefix: Prefix + "loading:", Load: Always("v")})
	_, err = loading.GetMany(Bounded(t), Numbered("unleased", 100))
	Check(t, err)
	CloseNode(t, node)
	if keys := redistest.InfoField(Text(t, server, "INFO", "stats"), "tracking_total_keys"); keys != "0" {
		t.Errorf("Redis still tracks %s keys", keys)
	}
}

func TestKeyTrackingWithAFullTable(t *testing.T) {
	t.Parallel()
	n := StartNetwork(t, TrackKeys)
	n.Server.Do(t, "CONFIG", "SET", "tracking-table-max-keys", "5")
	for _, value := range []string{"old", "new"} {
		for _, key := range Numbered("k", 50) {
			n.Server.Do(t, "SET", Prefix+key, value)
			Want(t, n.Cache, key, value, nearcache.Fresh())
		}
	}
}

func TestKeyTrackingReadsLargeValuesOnDataConnections(t *testing.T) {
	t.Parallel()
	n := StartNetwork(t, TrackKeys)
	onLink := func(r Request) bool { return r.Link && r.Is("GET") }
	before := len(n.Proxy.Requests(onLink))
	for _, letter := range []string{"a", "b", "c"} {
		value := strings.Repeat(letter, 1<<20+1)
		n.Write(t, value)
		Fence(t, n.Client)
		n.Recover(t, value)
	}
	if got := len(n.Proxy.Requests(onLink)) - before; got > 1 {
		t.Errorf("the tracking connection carried %d large replies", got)
	}
}

func TestKeyTrackingGivesNoFreshReadOfADemotedServer(t *testing.T) {
	t.Parallel()
	n := StartNetwork(t, TrackKeys)
	n.Server.Do(t, "SET", Prefix+"unread", "v")
	Demote(t, n.Server)
	if value, err := n.Cache.Get(Bounded(t), "unread", nearcache.Fresh()); err == nil {
		t.Errorf("a replica answered with %q", value)
	}
}

func TestKeyTrackingWithSentinel(t *testing.T) {
	t.Parallel()
	n := &sentinelNode{Sentinel: redistest.StartSentinel(t, redistest.SentinelConfig{})}
	options := sentinelOptions(n.Sentinel)
	TrackKeys(&options)
	n.client = Open(t, options)
	n.cache = StringCache(t, n.client, nil)
	n.hold(t, "k", "before")
	Check(t, n.Failover(t.Context()))
	n.hold(t, "k", "after")
	n.lives(t)
}

func TestKeyTrackingInACluster(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{}, TrackKeys)
	wantRegistered(t, n.Client, n.Cache, func(key, value string) { n.Write(t, key, value) })

	keys := n.KeyOfEach(t)
	key, slot, target := keys[0], n.SlotOf(t, keys[0]), n.OwnerOf(t, keys[1])
	n.Hold(t, key, "before")
	source, err := n.BeginMigration(t.Context(), slot, target)
	Check(t, err)
	Check(t, n.MigrateKeys(t.Context(), slot, source, target))
	for _, value := range []string{"1", "2"} {
		n.Write(t, key, value)
		Want(t, n.Cache, key, value, nearcache.Fresh())
	}
	Check(t, n.EndMigration(t.Context(), slot, target))
	n.Hold(t, key, "after")
	n.Hold(t, key, "later")
}

// The tombstone of the deletion is written at the migration's target.
func TestKeyTrackingDeletionDuringAMigration(t *testing.T) {
	t.Parallel()
	const prefix = Prefix + "safe:"
	n := StartCluster(t, redistest.ClusterConfig{}, TrackKeys)
	config := nearcache.Config[string]{
		Name: "safe", Prefix: prefix, FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
		Load: func(context.Context, string) (string, error) { return "", errors.New("the source is down") },
	}
	cache, peer := NewCache(t, n.Client, config), NewCache(t, Open(t, OptionsAt(n.Addresses()[0])), config)
	Check(t, peer.Set(t.Context(), "k", "old"))
	Warm(t, cache, "k", "old")

	primaries, err := n.Primaries(t.Context())
	Check(t, err)
	others := slices.DeleteFunc(primaries, func(s *redistest.Server) bool { return s == n.OwnerOf(t, "safe:k") })
	_, err = n.BeginMigration(t.Context(), n.SlotOf(t, "safe:k"), others[0])
	Check(t, err)
	Check(t, peer.Delete(t.Context(), "k"))
	Fence(t, n.Client)
	if value, err := cache.Get(Bounded(t), "k"); err == nil {
		t.Errorf("read the deleted value %q", value)
	}
}

func TestKeyTrackingRefusals(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		options := OptionsFor(StartMemory(t))
		TrackKeys(&options)
		node := Open(t, options)
		following, selecting := options, options
		following.FollowReplicas = true
		selecting.Redis.ReadNodeSelector = rueidis.PreferReplicaNodeSelector()
		lagging := nearcache.Config[string]{Name: "c", Prefix: Prefix, Load: Always("v"), SourceLag: time.Second}

		refused := make(map[string]error)
		_, refused["FollowReplicas"] = nearcache.Open(t.Context(), following)
		_, refused["ReadNodeSelector"] = nearcache.Open(t.Context(), selecting)
		_, refused["SourceLag"] = nearcache.New(node, lagging)
		_, refused["drop-in"] = node.Rueidis()
		_, refused["mirror"] = mirror.New(t.Context(), node, mirror.Config[string]{Name: "m", Prefix: Prefix})
		for feature, err := range refused {
			Mentions(t, err, feature, "RequireKeyTracking", "RequireTracking")
		}
		for _, feature := range []string{"drop-in", "mirror"} {
			if !errors.Is(refused[feature], nearcache.ErrNoTracking) {
				t.Errorf("%s: %v", feature, refused[feature])
			}
		}
	})
}
