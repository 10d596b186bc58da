package read_test

import (
	"context"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// roundTripTime is far longer than any other wait of a read, and far shorter than any timeout.
const roundTripTime = 10 * time.Millisecond

// roundTrips has the number of sequential round trips that a caller waits for, by operation.
type roundTrips struct {
	FirstLoad, FirstBatch int
	NextRead              int // of the item that the node has just loaded; it fills L1
	Reload                int // after another node has deleted the item
	LoadedElsewhere       int
	Delete                int // of an item in L1
	DeleteUnread          int // of an item that nobody has read
	ReloadTag             int // right after InvalidateTag; 0 without tags
}

// countRoundTrips returns how many round trips a call takes in virtual time. Then it lets background work end.
func countRoundTrips(call func()) int {
	began := time.Now()
	call()
	took := time.Since(began)
	time.Sleep(10 * roundTripTime)
	return int(took.Round(roundTripTime) / roundTripTime)
}

// countedCache is what a Cache and a Tagged have in common.
type countedCache interface {
	Get(ctx context.Context, key string, options ...nearcache.ReadOption) (string, error)
	GetMany(ctx context.Context, keys []string, options ...nearcache.ReadOption) (map[string]string, error)
	Delete(ctx context.Context, key string) error
}

// measureRoundTrips runs each operation on the node mine. The part of a key before the slash is its tag.
func measureRoundTrips(t *testing.T, mine, theirs countedCache) (counted roundTrips) {
	get := func(cache countedCache, key string) int {
		return countRoundTrips(func() {
			if value, err := cache.Get(t.Context(), key); err != nil || value != key {
				t.Errorf("%q is %q, %v", key, value, err)
			}
		})
	}
	remove := func(cache countedCache, key string) int {
		return countRoundTrips(func() { Check(t, cache.Delete(t.Context(), key)) })
	}
	counted.FirstLoad = get(mine, "a/1")
	counted.NextRead = get(mine, "a/1")
	remove(theirs, "a/1")
	counted.Reload = get(mine, "a/1")
	get(mine, "a/1")
	counted.Delete = remove(mine, "a/1")
	counted.FirstBatch = countRoundTrips(func() {
		if items, err := mine.GetMany(t.Context(), []string{"b/1", "b/2", "c/1"}); err != nil || len(items) != 3 {
			t.Errorf("the batch is %q, %v", items, err)
		}
	})
	get(theirs, "d/1")
	counted.LoadedElsewhere = get(mine, "d/1")
	counted.DeleteUnread = remove(mine, "e/1")
	if tagged, ok := mine.(*nearcache.Tagged[string]); ok {
		Check(t, tagged.InvalidateTag(t.Context(), Tenants("a/1")...))
		counted.ReloadTag = get(mine, "a/1")
	}
	return counted
}

func loadKeys(_ context.Context, keys []string) (map[string]string, error) {
	items := make(map[string]string, len(keys))
	for _, key := range keys {
		items[key] = key
	}
	return items, nil
}

// Loopback hides round trips from the benchmarks. docs/modes.md#round-trips shows these numbers.
func TestRoundTrips(t *testing.T) {
	t.Parallel()
	everyTag := []string{"a/0", "b/0", "c/0", "d/0", "e/0"}
	knownTag, newTag := roundTrips{3, 3, 1, 3, 1, 1, 1, 4}, roundTrips{4, 4, 1, 3, 2, 1, 2, 4}
	for name, c := range map[string]struct {
		tagged, tracksKeys bool
		maxLoads           int
		earlierReads       []string
		want               roundTrips
	}{
		"plain":                       {want: roundTrips{3, 3, 1, 2, 1, 1, 1, 0}},
		"MaxConcurrentLoads":          {maxLoads: 4, want: roundTrips{3, 3, 1, 3, 1, 1, 1, 0}},
		"per-key tracking":            {tracksKeys: true, want: roundTrips{3, 3, 1, 3, 1, 1, 1, 0}},
		"known tag":                   {tagged: true, earlierReads: everyTag, want: knownTag},
		"known tag, per-key tracking": {tagged: true, tracksKeys: true, earlierReads: everyTag, want: knownTag},
		"new tag":                     {tagged: true, want: newTag},
		"new tag, MaxConcurrentLoads": {tagged: true, maxLoads: 4, want: newTag},
		"new tag, per-key tracking":   {tagged: true, tracksKeys: true, want: newTag},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			open := func() countedCache {
				options := OptionsFor(server)
				OneConnection(&options) // so that no operation waits for a handshake
				if c.tracksKeys {
					TrackKeys(&options)
				}
				config := nearcache.Config[string]{LoadMany: loadKeys, MaxConcurrentLoads: c.maxLoads}
				if c.tagged {
					return NewTagged(t, Open(t, options), config)
				}
				return NewCache(t, Open(t, options), config)
			}
			mine, theirs := open(), open()
			server.SetLatency(roundTripTime / 2)
			server.DelayReplies(time.Microsecond)               // a push arrives before the reply of its write, and does not race with it
			for _, key := range append(c.earlierReads, "z/0") { // the first load also sends the text of the script
				_, err := mine.Get(t.Context(), key)
				Check(t, err)
			}
			time.Sleep(10 * roundTripTime)
			if got := measureRoundTrips(t, mine, theirs); got != c.want {
				t.Errorf("round trips:\n got %+v\nwant %+v", got, c.want)
			}
		})
	}
}

func TestRoundTripsOfCacheAside(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		option := server.Option()
		option.ForceSingleClient, option.PipelineMultiplex = true, -1
		redis, err := rueidis.NewClient(option)
		Check(t, err)
		t.Cleanup(redis.Close)
		server.SetLatency(roundTripTime / 2)
		want := roundTrips{2, 2, 1, 2, 1, 1, 1, 0}
		if got := measureRoundTrips(t, cacheAside{redis}, cacheAside{redis}); got != want {
			t.Errorf("round trips:\n got %+v\nwant %+v", got, want)
		}
	})
}

// cacheAside is the usual pattern without L1 and without leases. The value of an item is its key.
type cacheAside struct{ redis rueidis.Client }

func (c cacheAside) Get(ctx context.Context, key string, _ ...nearcache.ReadOption) (string, error) {
	items, err := c.GetMany(ctx, []string{key})
	return items[key], err
}

func (c cacheAside) GetMany(ctx context.Context, keys []string, _ ...nearcache.ReadOption) (map[string]string, error) {
	replies, err := c.redis.Do(ctx, c.redis.B().Mget().Key(keys...).Build()).ToArray()
	if err != nil {
		return nil, err
	}
	var sets rueidis.Commands
	for i, reply := range replies {
		if reply.IsNil() {
			sets = append(sets, c.redis.B().Set().Key(keys[i]).Value(keys[i]).Px(time.Hour).Build())
		}
	}
	for _, result := range c.redis.DoMulti(ctx, sets...) {
		if err := result.Error(); err != nil {
			return nil, err
		}
	}
	return loadKeys(ctx, keys)
}

func (c cacheAside) Delete(ctx context.Context, key string) error {
	return c.redis.Do(ctx, c.redis.B().Del().Key(key).Build()).Error()
}
