// This file tests "Shortening a TTL" in docs/expiry.md.
package main

import (
	"testing"
	"time"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const (
	shortTTL   = 15 * time.Second
	longWindow = 2 * time.Hour

	// lateTTL is shortTTL with the time that a refresh and the next round of requests take.
	lateTTL = shortTTL + 2*tick + maxStaleness
)

// An expiring is a fleet whose writers never invalidate, so only an expiry shows their changes.
type expiring struct {
	*fleet
	t     *testing.T
	redis Redis
	rows  *database
}

func (e *expiring) release(ttl, window time.Duration) release {
	return func() node {
		client := Open(e.t, OptionsFor(e.redis))
		config := e.rows.config()
		config.TTL, config.StaleWhileRevalidate = ttl, window
		config.DetachedRefresh = true
		cache := NewCache(e.t, client, config)
		return node{
			read:  func() { e.rows.read(cache) },
			write: func() { e.rows.write() },
			stop:  func() { CloseNode(e.t, client) },
		}
	}
}

// wantPrompt checks whether every change now appears within the short TTL.
func (e *expiring) wantPrompt(want bool) {
	e.t.Helper()
	time.Sleep(maxStaleness)
	e.rows.staleness = 0
	e.serve(4 * shortTTL)
	e.t.Logf("worst staleness %v", e.rows.staleness)
	if got := e.rows.staleness <= lateTTL; got != want {
		e.t.Errorf("every change appears within the TTL: %v, want %v", got, want)
	}
}

func TestShorteningATTL(t *testing.T) {
	type times struct{ ttl, window time.Duration }
	for name, c := range map[string]struct{ long, short times }{
		"a removed window": {times{shortTTL, longWindow}, times{shortTTL, 0}},
		"a shorter window": {times{shortTTL, longWindow}, times{shortTTL, time.Minute}},
		"a shorter TTL":    {times{longWindow, 0}, times{shortTTL, 0}},
	} {
		run := func(scenario string, steps func(e *expiring, long, short release)) {
			RunVirtual(t, name+", "+scenario, func(t *testing.T) {
				e := &expiring{t: t, redis: StartMemory(t), rows: newDatabase(t)}
				steps(e, e.release(c.long.ttl, c.long.window), e.release(c.short.ttl, c.short.window))
			})
		}
		longIsPrompt := c.long.ttl == shortTTL

		run("rollout, rollback and second attempt", func(e *expiring, long, short release) {
			e.fleet = startFleet(long)
			for range 2 {
				e.deploy(short)
				e.wantPrompt(false) // the fault
				emptyPrefix(e.t, e.redis)
				e.wantPrompt(true)
				e.deploy(long)
				e.wantPrompt(longIsPrompt)
			}
		})
		run("rollback of a longer time", func(e *expiring, long, short release) {
			e.fleet = startFleet(short)
			e.deploy(long, short)
			e.wantPrompt(false)
			emptyPrefix(e.t, e.redis)
			e.wantPrompt(true)
		})
		run("control that empties the cache before the rollout", func(e *expiring, long, short release) {
			e.fleet = startFleet(long)
			emptyPrefix(e.t, e.redis)
			e.deploy(short)
			e.wantPrompt(false)
		})
	}
}
