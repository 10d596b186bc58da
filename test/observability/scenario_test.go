package observability

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/mirror"
)

// A scenario is a fleet, its Redis, and a Prometheus that scrapes the fleet.
type scenario struct {
	*prometheusServer
	server *redistest.Server
	fleet  *fleet
}

func startScenario(t *testing.T) *scenario {
	t.Helper()
	server := redistest.Start(t, redistest.Config{})
	f := startFleet(t, server)
	_, err := mirror.New(t.Context(), f.nodes[0].client, mirror.Config[string]{Name: "flags", Prefix: prefix + "flag:"})
	check(t, err)
	return &scenario{server: server, fleet: f, prometheusServer: newPrometheus(t, f.metrics)}
}

// refuseWrites fills Redis, and returns when a node reports that.
func (e *scenario) refuseWrites() {
	e.server.Do(e.t, "CONFIG", "SET", "maxmemory", "1")
	n := e.fleet.nodes[0]
	eventually(e.t, "Redis refuses a lease", func() bool {
		_, _ = n.airports.Get(e.t.Context(), "no such airport")
		return len(n.client.Health().Refusals) > 0
	})
}

// work runs traffic, and scrapes the given number of times. Each node serves some hits before each scrape.
func (e *scenario) work(scrapes int) {
	for range scrapes {
		ctx, cancel := context.WithCancel(e.t.Context())
		var working sync.WaitGroup
		working.Go(func() { e.fleet.work(ctx) })
		for _, n := range e.fleet.nodes {
			hits := func() uint64 { return n.client.Stats().Caches["airports"].LocalHits }
			before := hits()
			eventually(e.t, "a node serves reads", func() bool { return hits() >= before+30 })
			eventually(e.t, "a fence", func() bool { return n.client.Fence(ctx) == nil })
		}
		cancel()
		working.Wait()
		e.scrape()
	}
}

// fail causes a failed load on every node. It then kills Redis, so that commands fail too.
func (e *scenario) fail() {
	for _, n := range e.fleet.nodes {
		broken, err := nearcache.New(n.client, nearcache.Config[string]{
			Name: "broken", Prefix: prefix + "broken:", Codec: nearcache.String(),
			Load: func(context.Context, string) (string, error) { return "", errors.New("the database is on fire") },
		})
		check(e.t, err)
		if _, err := broken.Get(e.t.Context(), "1"); err == nil {
			e.t.Error("a broken loader has answered")
		}
	}
	e.server.Kill()
	for _, n := range e.fleet.nodes {
		eventually(e.t, "the loss is seen", func() bool { return !n.client.Health().Ready })
		ended, cancel := context.WithCancel(e.t.Context())
		cancel()
		_, _ = n.airports.Get(ended, "LHR")
		_, _ = n.airports.Get(e.t.Context(), "CDG")
	}
}
