package overload_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A pool limits concurrent queries.
type pool struct {
	took func() time.Duration  // of a query that begins now
	next func(waiters int) int // who gets a free connection

	mu      sync.Mutex
	free    int
	waiters []chan struct{}
}

func (p *pool) load(ctx context.Context, key string) (string, error) {
	turn := p.enqueue()
	defer p.leave(turn)
	select {
	case <-turn:
		return key, background.Pause(ctx, p.took())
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
	i := p.next(len(p.waiters))
	close(p.waiters[i])
	p.waiters = slices.Delete(p.waiters, i, i+1)
	p.free--
}

// An incident makes the queries of a source 20 times as slow for three seconds. Otherwise its pool is half used.
type incident struct {
	begins, ramp time.Duration
}

const usualQuery, incidentLasts = 20 * time.Millisecond, 3 * time.Second

func (i incident) queryTime(now time.Duration) time.Duration {
	const slowQuery = 20 * usualQuery
	switch elapsed := now - i.begins; {
	case elapsed < 0, elapsed >= incidentLasts:
		return usualQuery
	case elapsed < i.ramp:
		return usualQuery + (slowQuery-usualQuery)*elapsed/i.ramp
	}
	return slowQuery
}

// failuresAfter sends 100 requests a second for new keys. It counts the failures from 1 to 3 s after the incident.
func failuresAfter(t *testing.T, i incident, next func(waiters int) int) int64 {
	const deadline = 100 * time.Millisecond
	var began time.Time
	db := &pool{free: 4, next: next, took: func() time.Duration { return i.queryTime(time.Since(began)) }}
	cache := StringCache(t, Open(t, OptionsFor(StartMemory(t))), db.load)
	judgedFrom := i.begins + incidentLasts + time.Second
	var readers sync.WaitGroup
	var failures atomic.Int64
	began = time.Now()
	for now := time.Duration(0); now < judgedFrom+2*time.Second; now = time.Since(began) {
		readers.Go(func() {
			if _, err := cache.Get(within(t, deadline), now.String()); err != nil && now >= judgedFrom {
				failures.Add(1)
			}
		})
		time.Sleep(10*time.Millisecond + time.Microsecond)
	}
	readers.Wait()
	return failures.Load()
}

func TestRequestsRecoverSoonAfterASlowSource(t *testing.T) {
	incidents := map[string]incident{
		"suddenly":       {begins: time.Second},
		"gradually":      {begins: time.Second, ramp: 2 * time.Second},
		"from the start": {},
	}
	for name, i := range incidents {
		pools := map[string]func(int) int{
			"pgx":          func(int) int { return 0 },
			"database/sql": rand.New(rand.NewPCG(1, 2)).IntN,
		}
		for like, next := range pools {
			RunVirtual(t, name+", a pool like "+like, func(t *testing.T) {
				if n := failuresAfter(t, i, next); n > 0 {
					t.Errorf("%d of 200 requests failed after the source had recovered", n)
				}
			})
		}
	}
}
