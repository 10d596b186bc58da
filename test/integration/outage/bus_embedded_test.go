package outage_test

import (
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/embedded"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func onRedis(redis rueidis.ClientOption) func(*nearcache.Options) {
	return func(o *nearcache.Options) { o.Redis, o.Prefixes = redis, []string{Prefix} }
}

func ownStore(*testing.T) rueidis.ClientOption { return embedded.Redis(embedded.Options{}) }

func TestStoreBesideABusAppliesOtherNodesWrites(t *testing.T) {
	t.Parallel()
	for kind, redis := range map[string]func(*testing.T) rueidis.ClientOption{
		"another store": ownStore,
		"no store":      func(*testing.T) rueidis.ClientOption { return rueidis.ClientOption{} },
		"Redis":         func(t *testing.T) rueidis.ClientOption { return OptionsFor(StartMemory(t)).Redis },
	} {
		for name, open := range map[string]func(*testing.T, *nearcache.Client, nearcache.Config[string]) cachetest.Items[string]{
			"Cache": func(t *testing.T, c *nearcache.Client, config nearcache.Config[string]) cachetest.Items[string] {
				return NewCache(t, c, config)
			},
			"Tagged": func(t *testing.T, c *nearcache.Client, config nearcache.Config[string]) cachetest.Items[string] {
				return NewTagged(t, c, config)
			},
		} {
			RunVirtual(t, kind+"/"+name, func(t *testing.T) {
				f, source := newBoundedFleet(nil), NewSource(map[string]string{"7/k": "v"})
				config := nearcache.Config[string]{Load: source.Load}
				node := f.open(t, onRedis(ownStore(t)))
				own := open(t, node.Client, config)
				other := open(t, f.open(t, onRedis(redis(t))).Client, config)
				value := "v"
				reads := func(cache cachetest.Items[string], options ...nearcache.ReadOption) {
					t.Helper()
					if got, err := cache.Get(t.Context(), "7/k", options...); got != value || err != nil {
						t.Fatalf("Get returned %q, %v; want %q", got, err, value)
					}
				}
				write := func(cache cachetest.Items[string]) {
					value += "+"
					source.Set("7/k", value)
					Check(t, cache.Delete(t.Context(), "7/k"))
				}
				for _, option := range []nearcache.ReadOption{nearcache.Fresh(), nearcache.BypassL1, nearcache.MaxStaleness(0)} {
					reads(own)
					time.Sleep(time.Second)
					reads(own)
					node.link.lag()
					write(other)
					time.AfterFunc(Bound/2, node.link.catchUp)
					reads(own, option)

					reads(other)
					write(own)
					time.Sleep(time.Second)
					reads(other)
				}
			})
		}
	}
}

// A node that deleted a key for a peer must not make that peer delete it again, nor the other items of a tag.
func TestStoresBesideABusSettle(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f, source := newBoundedFleet(nil), NewSource(map[string]string{"7/k": "v", "7/other": "old"})
		var caches []*nearcache.Tagged[string]
		for range 2 {
			client := f.open(t, onRedis(ownStore(t))).Client
			caches = append(caches, NewTagged(t, client, nearcache.Config[string]{Load: source.Load}))
			WantTagged(t, caches[len(caches)-1], "7/other", "old")
		}
		source.Set("7/other", "loaded again")
		Check(t, caches[0].Set(t.Context(), "7/k", "set"))
		time.Sleep(time.Second)
		WantTagged(t, caches[0], "7/k", "set", nearcache.Fresh())
		WantTagged(t, caches[1], "7/other", "old", nearcache.Fresh())
	})
}

// The writer has just stored the only copy in the very store that would be told to delete it.
func TestClientsOfOneStoreKeepEachOthersWrites(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f, store := newBoundedFleet(nil), ownStore(t)
		writer := StringCache(t, f.open(t, onRedis(store)).Client, Always("empty"))
		reader := StringCache(t, f.open(t, onRedis(store)).Client, Always("empty"))
		Check(t, writer.Set(t.Context(), "cart", "full"))
		time.Sleep(time.Second)
		Want(t, reader, "cart", "full")
	})
}

func TestOpenWarnsOfAStoreBesideABus(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const warning = "nearcache: the embedded store beside Options.Bus can keep old values, " +
			"as after a lost message or another node's Clear: " +
			"leave Options.Redis empty to use the bus without a store, or share a Redis"
		var beside, alone Logbook
		newBoundedFleet(nil).open(t, onRedis(ownStore(t)), func(o *nearcache.Options) { o.Logger = beside.Logger() })
		Open(t, nearcache.Options{Redis: ownStore(t), Prefixes: []string{Prefix}, Logger: alone.Logger()})
		if with, without := beside.Messages(t)[warning], alone.Messages(t)[warning]; with != 1 || without != 0 {
			t.Errorf("Open has warned %d times with a bus, and %d times without", with, without)
		}
	})
}
