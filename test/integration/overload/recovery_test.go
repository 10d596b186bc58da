package overload_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A pool limits concurrent queries. Like that of database/sql, it gives a free connection to a random waiter.
type pool struct {
	mu      sync.Mutex
	took    time.Duration
	free    int
	waiters []chan struct{}
	random  *rand.Rand
}

func (p *pool) load(ctx context.Context, key string) (string, error) {
	turn := p.enqueue()
	defer p.leave(turn)
	select {
	case <-turn:
		return key, background.Pause(ctx, p.duration())
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

func (p *pool) enqueue() chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	turn := make(chan struct{})
	p.waiters = append(p.waiters, turn)
	p.serve()
	return turn
}

func (p *pool) leave(turn chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.waiters, turn); i >= 0 {
		p.waiters = slices.Delete(p.waiters, i, i+1)
		return
	}
	p.free++
	p.serve()
}

func (p *pool) serve() {
	if p.free == 0 || len(p.waiters) == 0 {
		return
	}
	i := p.random.IntN(len(p.waiters))
	close(p.waiters[i])
	p.waiters = slices.Delete(p.waiters, i, i+1)
	p.free--
}

func (p *pool) duration() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.took
}

func (p *pool) setDuration(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.took = took
}

// The source is ten times as slow for five seconds, and otherwise 80 % busy. A node that starts during the incident
// has never seen the usual time.
func TestRequestsRecoverSoonAfterASlowSource(t *testing.T) {
	const usual, rate = 100 * time.Millisecond, 80
	for name, slowFrom := range map[string]int{"a running node": rate, "a node that starts meanwhile": 0} {
		RunVirtual(t, name, func(t *testing.T) {
			db := &pool{took: usual, free: 10, random: rand.New(rand.NewPCG(1, 2))}
			cache := StringCache(t, Open(t, OptionsFor(StartMemory(t))), db.load)
			recoveredFrom := slowFrom + 5*rate
			judgedFrom := recoveredFrom + 2*rate
			var readers sync.WaitGroup
			var failed atomic.Int64
			for i := range judgedFrom + 5*rate {
				switch i {
				case slowFrom:
					db.setDuration(10 * usual)
				case recoveredFrom:
					db.setDuration(usual)
				}
				readers.Go(func() {
					if _, err := cache.Get(within(t, time.Second), fmt.Sprint(i)); err != nil && i >= judgedFrom {
						failed.Add(1)
					}
				})
				time.Sleep(time.Second/rate + time.Microsecond)
			}
			readers.Wait()
			if n := failed.Load(); n > 20 {
				t.Errorf("%d of %d requests failed, 2 to 7 s after the source had recovered", n, 5*rate)
			}
		})
	}
}
