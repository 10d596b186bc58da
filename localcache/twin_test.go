package localcache_test

import (
	"runtime"
	"strconv"
	"testing"

	"github.com/go-nearcache/nearcache/localcache"
)

// Twins are never read, and stay as long as their originals do.
func TestTwinsShareTheFateOfTheirOriginals(t *testing.T) {
	// ristretto drops accesses while its goroutine waits for a processor: see openReader.
	procs := runtime.GOMAXPROCS(1)
	defer runtime.GOMAXPROCS(procs)
	cache, err := localcache.New(localcache.Options{MaxBytes: 2 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer cache.Close()
	originals := localcache.NewView[int](cache, "originals")
	twins := localcache.NewTwinView[int](cache, "twins")
	shard := cache.NewShard()
	shard.Renew(localcache.Now())
	read := func(name string, i int) (hit bool) {
		k := originals.Key(name + strconv.Itoa(i))
		if _, result := originals.Get(k, localcache.Now(), 0); result == localcache.Hit {
			return true
		}
		originals.Fill(k, originals.Token(k, shard), i, localcache.Never, 1000)
		twins.Fill(k.Twin(), twins.Token(k.Twin(), shard), i, localcache.Never, 1000)
		return false
	}
	const rounds, popular, rare = 200, 50, 25
	hits := 0
	for round := range rounds {
		for i := range 3 * popular {
			if read("popular", i%popular) && i < popular {
				hits++
			}
		}
		for i := range rare {
			read("rare", round*rare+i)
		}
		cache.Wait()
	}
	if evictions := cache.Stats().Evictions; evictions.Capacity+evictions.Rejected == 0 || hits < rounds*popular*9/10 {
		t.Errorf("%d of %d popular items survived a round, with the evictions %+v", hits, rounds*popular, evictions)
	}
	for info := range originals.All() {
		if _, held := twins.Peek(info.Key.Twin()); !held {
			t.Fatal("an entry has outlived its twin")
		}
	}
}
