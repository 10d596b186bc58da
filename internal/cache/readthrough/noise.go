package readthrough

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/localcache"
)

// A minute is noisy if it has at least noisePushes pushes for keys that L1 does not hold, and noiseReads times more of them
// than reads. After noiseMinutes such minutes in a row, the log names the cache once.
const (
	noisePushes  = 10_000
	noiseReads   = 10
	noiseMinutes = 5
	noiseEvery   = 256 // pushes between two checks
)

type noise struct {
	mu            sync.Mutex
	since         localcache.Instant // the start of this minute
	pushes, reads uint64             // the totals at that time
	minutes       int
	reported      bool
}

// check takes the running totals, and returns true once.
func (n *noise) check(now localcache.Instant, pushes, reads uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	took := now.Sub(n.since)
	if n.reported || n.since != 0 && took < time.Minute {
		return false
	}
	pushed, read := pushes-n.pushes, reads-n.reads
	if n.since != 0 && took < 2*time.Minute && pushed >= noisePushes && pushed > noiseReads*read {
		n.minutes++
	} else {
		n.minutes = 0
	}
	n.since, n.pushes, n.reads = now, pushes, reads
	n.reported = n.minutes == noiseMinutes
	return n.reported
}

func (p *Pipeline[V]) countPush(evicted bool) {
	p.Counts.Announced.Add(1)
	if evicted {
		return
	}
	unheld := p.Counts.Unheld.Add(1)
	if unheld%noiseEvery != 0 {
		return
	}
	if lookups := p.View.Lookups(); p.noise.check(localcache.Now(), unheld, lookups.Hits+lookups.Misses+lookups.Stale) {
		p.Scope.Go(context.Background(), func(ctx context.Context) { // a logger may block
			p.Node.Logger.LogAttrs(usercode.Advice(ctx), slog.LevelWarn,
				"nearcache: Redis sends many invalidations for keys that this node does not hold, and each costs the server a push: leave the prefix out with Client.SetUntracked, or narrow Options.Prefixes",
				slog.String("cache", p.Keys.Cache), slog.Uint64("announced", unheld))
		})
	}
}
