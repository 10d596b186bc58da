package formats_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// braceKeys are the deleted items of the samples "lag" and "gone". The braces decide how a tombstone is named.
var braceKeys = []string{"a", "{a}b", "a{b", "a}b", "a{}b"}

// sourceLag is the Config.SourceLag of the samples.
const sourceLag = 10 * time.Minute

// wantUnstored fails the test unless the sample keeps the loads of keys out of Redis, if the loader does not ask. held
// reads a Redis key.
func wantUnstored(t *testing.T, client *nearcache.Client, held func(key string) (string, bool), keys ...string) {
	cache := NewCache(t, client, textConfig{Codec: nearcache.String(), SourceLag: sourceLag, Load: Always("lagging")})
	for _, key := range append([]string{"undeleted"}, keys...) {
		Want(t, cache, key, "lagging")
		var stored bool
		Eventually(t, "the lease ends", func() bool {
			var value string
			value, stored = held(Prefix + key)
			return !stored || value == "lagging"
		})
		if want := key == "undeleted"; stored != want {
			t.Errorf("%q is stored: %v, want %v", key, stored, want)
		}
	}
}

func storesNoLaggingLoad(t *testing.T, s sample) {
	server, client := s.start(t)
	wantUnstored(t, client, func(key string) (string, bool) { return Stored(t, server, key) }, braceKeys...)
}

// In a cluster, nodes read only the tombstones in the slots of these keys.
func obeysLagTombstoneInSlot(t *testing.T, s sample) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, nil)
	for _, c := range s.only(func(key string) bool { return !strings.Contains(key, "{"+Prefix) }).commands {
		Check(t, n.Outsider.Do(t.Context(), n.Outsider.B().Arbitrary(c[0]).Keys(c[1]).Args(c[2:]...).Build()).Error())
	}
	Check(t, n.Cache.Close(t.Context())) // it has the samples' prefix
	wantUnstored(t, n.Client, func(key string) (string, bool) { return n.Held(t, key) }, "a}b", "a{}b")
}

// The node starts after the cache was emptied, so only the tombstone tells it.
func sendsEveryLoadToThePrimary(t *testing.T, s sample) {
	_, client := s.start(t)
	load := func(ctx context.Context, _ string) (bool, error) { return nearcache.NeedsPrimary(ctx), nil }
	needsPrimary := NewCache(t, client, nearcache.Config[bool]{SourceLag: sourceLag, Load: load})
	Want(t, needsPrimary, "a", true)
	time.Sleep(sourceLag + time.Second)
	Want(t, needsPrimary, "b", false)
}

func updatesNoLaggingRow(t *testing.T, s sample) {
	_, client := s.start(t)
	source := &WriteThrough{Source: NewSource(map[string]string{}), Stop: NewCheckpoint(t)}
	config := source.Config()
	config.SourceLag = sourceLag
	cache := NewCache(t, client, config)
	for _, key := range braceKeys {
		_, err := cache.Update(Bounded(t), key, exclaim)
		Mentions(t, err, "within Config.SourceLag")
	}
	_, err := cache.Update(Bounded(t), "undeleted", exclaim)
	Check(t, err)
}

var errDown = errors.New("the database is down")

// A survivor is a node with FailSafe whose database can be down.
type survivor struct {
	server Redis
	client *nearcache.Client
	cache  *nearcache.Cache[string]
	down   atomic.Bool
}

func newSurvivor(t *testing.T) *survivor {
	n := &survivor{server: StartRedis(t)}
	n.client = Open(t, OptionsFor(n.server))
	n.cache = NewCache(t, n.client, textConfig{
		Codec: nearcache.String(), TTL: time.Minute, FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
		Load: func(context.Context, string) (string, error) {
			if n.down.Load() {
				return "", errDown
			}
			return "last good", nil
		},
	})
	return n
}

// keep gives the node last good values, and waits until Redis has none of them.
func (n *survivor) keep(t *testing.T, keys ...string) {
	for _, key := range keys {
		Warm(t, n.cache, key, "last good")
	}
	time.Sleep(2 * time.Minute)
}

// fail stops the database, and interrupts tracking. The node must then ask Redis whether it has missed a deletion.
func (n *survivor) fail(t *testing.T) {
	n.down.Store(true)
	n.server.Kill()
	AwaitDown(t, n.client)
	time.Sleep(2 * nearcache.DefaultMaxStaleness)
	n.server.(*Memory).Refuse(memory.None)
	AwaitReady(t, n.client)
}

func (n *survivor) wantDeleted(t *testing.T, keys ...string) {
	t.Helper()
	for _, key := range keys {
		if got, err := n.cache.Get(t.Context(), key); !errors.Is(err, errDown) {
			t.Errorf("the deleted item %q is %q, %v; want the loader's error", key, got, err)
		}
	}
}

// A tombstone's value and TTL tell when the deletion happened. Only a value from after that time may be served.
func servesNoDeletedValue(keys ...string) opener {
	return func(t *testing.T, s sample) {
		before := newSurvivor(t)
		before.keep(t, keys...)
		s.restore(t, before.server)
		before.fail(t)
		before.wantDeleted(t, keys...)

		after := newSurvivor(t)
		s.restore(t, after.server)
		time.Sleep(time.Minute)
		after.keep(t, keys...)
		after.fail(t)
		for _, key := range keys {
			Want(t, after.cache, key, "last good")
		}
	}
}

// The writer's tombstone expires before the reader's last good value. The log tells that such tombstones were in use,
// and until when.
func obeysTTLLog(t *testing.T, s sample) {
	n := newSurvivor(t)
	n.keep(t, "a")
	s.restore(t, n.server)
	time.Sleep(20 * time.Minute)
	n.keep(t, "later")
	time.Sleep(5 * time.Minute)
	n.fail(t)
	n.wantDeleted(t, "a")
	Want(t, n.cache, "later", "last good")
}
