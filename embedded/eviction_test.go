package embedded_test

import (
	"errors"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/embedded"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/mirror"
)

var page = strings.Repeat("x", 10<<10)

// fill writes twice as many pages as a store of 1 MiB holds.
func fill(t *testing.T, pages *nearcache.Cache[string]) {
	t.Helper()
	for _, key := range Numbered("page", 200) {
		Check(t, pages.Set(t.Context(), key, page))
	}
}

func cacheUnder(t *testing.T, client *nearcache.Client, name string) *nearcache.Cache[string] {
	return NewCache(t, client, nearcache.Config[string]{Name: name, Prefix: Prefix + name + ":", Codec: nearcache.String()})
}

func mirrorUnder(t *testing.T, client *nearcache.Client, name string) *mirror.Mirror[string] {
	config := mirror.Config[string]{Name: name, Prefix: Prefix + name + ":", Codec: nearcache.String()}
	m, err := mirror.New(t.Context(), client, config)
	Check(t, err)
	return m
}

func TestStoreKeepsTheKeysOfOpenMirrors(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		options := nearcache.Options{Redis: embedded.Redis(embedded.Options{MaxBytes: mebibyte}), Prefixes: []string{Prefix}}
		first, second := Open(t, options), Open(t, options)
		revoked, pages := cacheUnder(t, first, "revoked"), cacheUnder(t, first, "pages")
		Check(t, revoked.Set(t.Context(), "before", "stolen"))
		closed := mirrorUnder(t, first, "revoked")
		list := mirrorUnder(t, second, "revoked")
		Check(t, closed.Close(t.Context()))
		Check(t, revoked.Set(t.Context(), "after", "stolen"))

		fill(t, pages)
		time.Sleep(time.Minute)
		if n, err := list.Len(t.Context()); n != 2 || err != nil {
			t.Errorf("the mirror has %d of its 2 keys: %v", n, err)
		}
		if reason := second.Health().Reason; reason != "" {
			t.Errorf("Health.Reason is %q", reason)
		}

		CloseNode(t, second)
		fill(t, pages)
		if _, err := revoked.Get(t.Context(), "after", nearcache.BypassL1); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("the store keeps the keys of a closed mirror: %v", err)
		}
	})
}

func TestStoreRefusesAWriteIfNothingCanGo(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := open(t, mebibyte)
		flags, all := cacheUnder(t, client, "flags"), mirrorUnder(t, client, "flags")
		var accepted int
		var refusal error
		for _, key := range Numbered("", 200) {
			if refusal = flags.Set(t.Context(), key, page); refusal != nil {
				break
			}
			accepted++
		}
		Mentions(t, refusal, "OOM", "embedded.Options.MaxBytes")
		Mentions(t, errors.New(client.Health().Reason), "embedded.Options.MaxBytes")
		Mentions(t, cacheUnder(t, client, "other").Set(t.Context(), "k", page), "OOM")
		if n, err := all.Len(t.Context(), nearcache.Fresh()); n != accepted || err != nil {
			t.Errorf("the mirror has %d of %d keys: %v", n, accepted, err)
		}

		Check(t, flags.Set(t.Context(), "0", page)) // it takes no further room
		Check(t, client.Forget(t.Context(), Prefix+"flags:1"))
		Check(t, flags.Set(t.Context(), "new", "on"))
	})
}

func TestStoreEvictsKeysWithoutATTLLast(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := open(t, mebibyte)
		redis, err := client.Rueidis()
		Check(t, err)
		set := func(key string) {
			Check(t, redis.Do(t.Context(), redis.B().Set().Key(key).Value(page).Build()).Error())
		}
		exists := func(key string) bool {
			n, err := redis.Do(t.Context(), redis.B().Exists().Key(key).Build()).AsInt64()
			Check(t, err)
			return n == 1
		}
		set("settings")
		pages := cacheUnder(t, client, "pages")
		fill(t, pages)
		if !exists("settings") {
			t.Error("the key without a TTL has gone before those with one")
		}
		for _, key := range Numbered("lasting", 200) {
			set(key)
		}
		if exists("settings") {
			t.Error("the oldest key stays although only keys without a TTL are left")
		}
		Check(t, pages.Set(t.Context(), "new", page))
		Want(t, pages, "new", page, nearcache.BypassL1)
	})
}

func TestHealthReportsKeysWithoutATTLThatFillTheStore(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := open(t, mebibyte)
		redis, err := client.Rueidis()
		Check(t, err)
		pages, lasting := cacheUnder(t, client, "pages"), Numbered("lasting", 200)
		wantNoReason := func(when string) {
			t.Helper()
			if reason := client.Health().Reason; reason != "" {
				t.Errorf("%s, Health.Reason is %q", when, reason)
			}
		}
		for _, key := range lasting {
			Check(t, redis.Do(t.Context(), redis.B().Set().Key(key).Value(page).Build()).Error())
		}
		wantNoReason("while keys without a TTL only evict each other")

		fill(t, pages)
		Mentions(t, errors.New(client.Health().Reason), "without a TTL", "embedded.Options.MaxBytes")

		Check(t, redis.Do(t.Context(), redis.B().Del().Key(lasting[150:]...).Build()).Error())
		wantNoReason("after half of the store was freed")
		fill(t, pages)
		wantNoReason("while items have half of the store")
	})
}

// Small items enlarge the indexes, and the allocator rounds 33,000 bytes up by a quarter.
func TestLiveHeapFollowsTheLimit(t *testing.T) {
	if testutil.RanInChild(t) {
		return
	}
	const limit = 4 * mebibyte
	liveHeap := func() int64 {
		runtime.GC()
		runtime.GC() // empties the pools of buffers
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	VirtualAlone(t, func(t *testing.T) {
		redis := embedded.Redis(embedded.Options{MaxBytes: limit})
		write := func(count, size int) {
			client, err := nearcache.Open(t.Context(), nearcache.Options{Redis: redis, Prefixes: []string{Prefix}})
			Check(t, err)
			cache, err := nearcache.New(client, nearcache.Config[string]{Name: "items", Prefix: Prefix, TTL: nearcache.DefaultTTL, Codec: nearcache.String()})
			Check(t, err)
			for keys := range slices.Chunk(Numbered(strings.Repeat("k", size%50), count), 100) {
				items := make(map[string]string)
				for _, key := range keys {
					items[key] = strings.Repeat("x", size)
				}
				Check(t, cache.SetMany(t.Context(), items))
			}
			CloseNode(t, client)
			time.Sleep(time.Minute) // until rueidis's goroutines have ended
		}
		write(1, 1)
		empty := liveHeap()
		for _, phase := range []struct{ count, size int }{{20_000, 16}, {60, 33_000}, {200, 33_000}, {20_000, 17}, {5000, 1025}} {
			write(phase.count, phase.size)
			share := float64(liveHeap()-empty) / limit
			t.Logf("after %d values of %d bytes, the live heap is %.2f times the limit", phase.count, phase.size, share)
			if share > 1.25 {
				t.Error("that is more than 1.25")
			}
		}
		runtime.KeepAlive(redis)
	})
}
