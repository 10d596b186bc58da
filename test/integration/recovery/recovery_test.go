//go:build full

// Package recovery_test checks that derived values and mirrors recover from a short event while their traffic goes on.
//
// It runs in virtual time. A model makes Redis's one thread and a node's CPU scarce, so that work can queue for them.
// With -v, each test prints its timeline.
package recovery_test

import (
	"testing"
	"time"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestMain(m *testing.M) { Main(m) }

// An event disturbs a service. happen returns when the cause is over.
type event struct {
	shards int
	nodes  int // of a service that has a fleet; a large one takes long to simulate
	happen func(*redis, service)
}

var events = map[string]event{
	"pause":           {1, 30, func(r *redis, _ service) { r.shards[0].hang(2 * time.Second) }},
	"lost connection": {1, 6, func(r *redis, _ service) { r.shards[0].cut() }},
	"hanging shard":   {3, 2, func(r *redis, _ service) { r.shards[0].hang(5 * time.Second) }},
	"bulk change":     {1, 6, func(_ *redis, s service) { s.changeInBulk() }},
}

func TestDerivedValuesRecover(t *testing.T) { runEvents(t, openSite) }

func TestMirrorsRecover(t *testing.T) { runEvents(t, openDenylist) }

// runEvents runs each event on a new service.
func runEvents(t *testing.T, open func(t *testing.T, r *redis, nodes int) service) {
	t.Parallel()
	for name, e := range events {
		RunVirtual(t, name, func(t *testing.T) {
			r := startRedis(t, e.shards)
			s := open(t, r, e.nodes)
			t.Cleanup(r.hurry) // runs before the nodes close
			m := startMeter(t, r, s)

			var o outcome
			m.measure(time.Second) // the first requests may miss
			o.before = m.measure(window)
			o.during = m.measureWhile(func() { e.happen(r, s) })
			o.settling = m.measure(settleTime)
			o.after = m.measure(window)
			m.stop()

			t.Log(o)
			if err := o.judge(); err != nil {
				t.Error(err)
			}
		})
	}
}
