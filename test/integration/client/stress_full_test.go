//go:build full

package client_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// Everything at once, with each read checked against the history of the writes.
func TestGuarantee1BoundedStalenessInChaos(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Persistent: true})
	n := NetworkOn(t, server, func(o *nearcache.Options) { o.MaxStaleness = Bound })
	numbers := NewCache(t, n.Client, nearcache.Config[int]{Name: "numbers", Prefix: Prefix + "n:"})

	// overwritten[i] is when the write that followed version i was known to be acknowledged.
	var mu sync.Mutex
	overwritten := make(map[int]time.Time)
	n.Server.Do(t, "SET", Prefix+"n:k", "0")
	end := make(chan struct{})
	var working sync.WaitGroup
	outside := n.Server.Client(t)
	working.Go(func() {
		for {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			version, err := outside.Do(ctx, outside.B().Incr().Key(Prefix+"n:k").Build()).AsInt64()
			cancel()
			now := time.Now()
			if err == nil {
				mu.Lock()
				overwritten[int(version)-1] = now
				mu.Unlock()
			}
			select {
			case <-end:
				return
			case <-time.After(50 * time.Millisecond): // the rate of the writes
			}
		}
	})
	for range 3 {
		working.Go(func() {
			for !IsClosed(end) {
				<-time.After(100 * time.Microsecond) // the rate of the reads
				began := time.Now()
				version, err := numbers.Get(t.Context(), "k")
				if err != nil {
					continue // Redis was away
				}
				mu.Lock()
				since, known := overwritten[version]
				mu.Unlock()
				if age := began.Sub(since); known && age > Bound {
					t.Errorf("version %d had been overwritten for %v when the read began; the bound is %v", version, age, Bound)
					return
				}
			}
		})
	}

	silent := func() {
		Eventually(t, "the link has been silent past the bound", func() bool {
			link := n.Client.Stats().Link
			return !link.Live || link.Staleness > 2*Bound
		})
	}
	calm := func() { // and L1 serves
		hits := func() uint64 { return n.Client.Stats().Caches["numbers"].LocalHits }
		before := hits()
		Eventually(t, "L1 serves again", func() bool { return hits() > before })
	}
	calm()
	for range 2 {
		n.Proxy.Hold(WholeLink...)
		silent()
		n.Proxy.Release(WholeLink...)
		calm()

		n.Server.Do(t, "CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")
		calm()

		Check(t, n.Server.Pause())
		silent()
		Check(t, n.Server.Resume())
		calm()

		Check(t, n.Server.Restart(t.Context()))
		calm()

		n.Proxy.Hold(WholeNetwork...)
		silent()
		n.Proxy.Release(WholeNetwork...)
		calm()

		n.Server.Do(t, "CLIENT", "PAUSE", "200", "WRITE")
		calm()
	}
	close(end)
	working.Wait()
}
