package fleet_test

import (
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/test/loads/fleet"
	"github.com/go-nearcache/nearcache/test/loads/service"
)

const ms = time.Millisecond

// threeReads reads three keys, 10 ms apart. A load takes 100 ms, and the deadline is 250 ms.
func threeReads() service.Service {
	s := service.Service{
		Nodes: 1, RoundTrip: ms, Keys: 3, TTL: time.Minute, LoadTimeout: 5 * time.Second,
		Source: service.Source{Load: 100 * ms},
	}
	for key := range s.Keys {
		at := time.Duration(key+1) * 10 * ms
		read := service.Request{At: at, Kind: service.Get, Keys: []int{key}, Deadline: 250 * ms}
		s.Requests = append(s.Requests, read)
	}
	return s
}

// Cache-aside is simple enough to predict, so it shows that the source and the events do what they say.
func TestSourceAndEvents(t *testing.T) {
	limited := func(limit service.Limit) func(*service.Service) {
		return func(s *service.Service) { s.Source.Limit, s.Source.Capacity, s.Source.Window = limit, 1, 120*ms }
	}
	cores := func(n int) func(*service.Service) {
		return func(s *service.Service) { s.Source.Limit, s.Source.Capacity = service.Cores, n }
	}
	event := func(e service.Event) func(*service.Service) { return func(s *service.Service) { s.Event = e } }
	for _, test := range []struct {
		name         string
		change       func(*service.Service)
		failed, rows int
		p99          time.Duration
	}{
		{"healthy", func(*service.Service) {}, 0, 3, 100 * ms},
		{"stored", func(s *service.Service) { s.StoredPercent = 100 }, 0, 0, 0},
		{"pool", limited(service.Pool), 1, 3, 250 * ms},
		{"pool of database/sql", limited(service.SQLPool), 1, 3, 250 * ms},
		{"enough cores", cores(4), 0, 3, 100 * ms},
		{"shared cores", cores(2), 0, 3, 140 * ms},
		{"too few cores", cores(1), 3, 3, 250 * ms},
		{"rate that waits", limited(service.RateWaits), 1, 3, 250 * ms},
		{"rate that refuses", limited(service.RateRefuses), 2, 3, 100 * ms},
		{"once per key", func(s *service.Service) {
			s.Nodes, s.Source.Limit = 2, service.OncePerKey
			s.Requests[1].Node, s.Requests[1].Keys = 1, []int{0}
		}, 1, 3, 100 * ms},
		{"slow source", event(service.Event{Kind: service.SlowSource, Lasts: 15 * ms, Factor: 2}), 0, 3, 200 * ms},
		{"pause", event(service.Event{Kind: service.RedisPause, Lasts: 50 * ms}), 0, 3, 140 * ms},
		{"slow Redis", event(service.Event{Kind: service.SlowRedis, Lasts: time.Second, Delay: 5 * ms}), 0, 3, 110 * ms},
		{"flushed Redis", func(s *service.Service) {
			s.StoredPercent, s.Event = 100, service.Event{Kind: service.FlushedRedis, At: 18 * ms}
		}, 0, 2, 100 * ms},
		{"locked source", event(service.Event{Kind: service.LockedSource, Lasts: 50 * ms}), 0, 3, 140 * ms},
		{"broken rows", event(service.Event{Kind: service.BrokenRows, Rows: 2}), 2, 3, 100 * ms},
		{"killed node", event(service.Event{Kind: service.KilledNode, At: 115 * ms}), 2, 3, 100 * ms},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := threeReads()
			test.change(&s)
			log := run(t, s, asideOnOneConnection)
			got := log.Tally(0, fleet.Forever)
			got.P99 = got.P99.Truncate(10 * ms) // the number of round trips varies
			if got.Failed != test.failed || got.Rows != test.rows || got.P99 != test.p99 {
				t.Errorf("got %+v, want %d failed, %d rows and a p99 of %v:\n%s",
					got, test.failed, test.rows, test.p99, log.Trace())
			}
		})
	}
}

// asideOnOneConnection keeps handshakes out of the reads. By default, rueidis picks one of several connections at
// random, and dials it at its first use.
func asideOnOneConnection(s service.Service, redis rueidis.ClientOption, load fleet.Loader) (fleet.Cache, error) {
	redis.PipelineMultiplex = -1
	return fleet.CacheAside(s, redis, load)
}

// Key 0 is healthy. Keys 1 and 2 hang, or are read on the sick node.
func TestSickParts(t *testing.T) {
	for _, kind := range []service.EventKind{service.LockedTable, service.HungTenant, service.SickNode} {
		s := threeReads()
		s.Nodes, s.Event = 2, service.Event{Kind: kind, Lasts: time.Second}
		s.Requests[0].Node = 1
		if kind != service.SickNode {
			s.SickKeys = 2
		}
		for _, side := range []fleet.Side{fleet.PerRequest, fleet.Library(nearcache.Options{})} {
			got := run(t, s, side).Tally(0, fleet.Forever)
			if got.Failed != 2 || got.HealthyReads != 1 || got.HealthyFailed != 0 {
				t.Errorf("%v: got %+v, want two failures and one healthy read", s.Event, got)
			}
		}
	}
}

func TestPerRequestQueriesEndWithTheirReads(t *testing.T) {
	s := threeReads()
	s.Source.Load = time.Second
	if got := run(t, s, fleet.PerRequest).Tally(0, fleet.Forever); got.Cancelled != 3 {
		t.Errorf("got %+v, want three cancelled queries", got)
	}
}

func TestNotFoundIsNoFailure(t *testing.T) {
	s := threeReads()
	s.Source.AbsentPercent, s.Source.FastLoad = 100, ms
	s.Requests[1].Kind = service.GetMany
	s.Requests[2].Keys, s.Requests[2].At = []int{0}, time.Second // loads again, because nothing was stored
	for _, side := range []fleet.Side{fleet.CacheAside, fleet.PerRequest, fleet.Library(nearcache.Options{})} {
		if got := run(t, s, side).Tally(0, fleet.Forever); got.Failed != 0 || got.Rows != 3 {
			t.Errorf("got %+v, want no failure and three rows", got)
		}
	}
}

func TestAdvisedLimitsReachOnlyTheLibrary(t *testing.T) {
	library := fleet.Library(nearcache.Options{})
	for _, test := range []struct {
		name     string
		side     fleet.Side
		advised  service.LoadLimits
		finished int // queries
	}{
		{"defaults", library, service.LoadLimits{}, 2},
		{"MaxOrphanedLoads", library, service.LoadLimits{MaxOrphanedLoads: 3}, 3},
		{"MaxConcurrentLoads", library, service.LoadLimits{MaxConcurrentLoads: 2}, 1},
		{"cache-aside", fleet.CacheAside, service.LoadLimits{MaxConcurrentLoads: 1}, 3},
	} {
		s := threeReads()
		s.Source.Load, s.Advised = time.Second, test.advised
		s.Event.At = 2 * time.Second // keeps the node open until its loads have ended
		got := run(t, s, test.side).Tally(0, time.Second)
		if got.Queries-got.Cancelled != test.finished {
			t.Errorf("%s: got %+v, want %d finished queries", test.name, got, test.finished)
		}
	}
}

// Keys 0 and 1 are updated, and all three are read later. A lock leaves the second update without a connection.
func TestUpdates(t *testing.T) {
	lock := service.Event{Kind: service.LockedSource, Lasts: time.Second}
	for _, test := range []struct {
		name         string
		change       func(*service.Service)
		failed, rows int
	}{
		{"healthy", func(*service.Service) {}, 0, 2},
		{"one list", func(s *service.Service) { s.ListPages = 3 }, 0, 3},
		{"two lists", func(s *service.Service) { s.ListPages = 2 }, 0, 2},
		{"locked", func(s *service.Service) { s.Event = lock }, 2, 1},
		{"always invalidating", func(s *service.Service) { s.Event, s.AlwaysInvalidates = lock, true }, 2, 2},
	} {
		s := threeReads()
		s.StoredPercent, s.Source.Limit, s.Source.Capacity = 100, service.Pool, 1
		s.Requests = []service.Request{
			{At: ms, Kind: service.Update, Keys: []int{0}, Deadline: 500 * ms},
			{At: 2 * ms, Kind: service.Update, Keys: []int{1}, Deadline: 100 * ms},
			{At: 3 * time.Second, Kind: service.GetMany, Keys: []int{0, 1, 2}},
		}
		test.change(&s)
		got := run(t, s, fleet.Library(nearcache.Options{})).Tally(0, fleet.Forever)
		if got.FailedWrites != test.failed || got.Rows != test.rows {
			t.Errorf("%s: got %+v, want %d failed writes and %d rows", test.name, got, test.failed, test.rows)
		}
	}
}

type leftOpen struct{ fleet.Cache }

func (leftOpen) Close() {}

func TestGoroutinesAfterCloseAreReported(t *testing.T) {
	library := fleet.Library(nearcache.Options{})
	if leaks := run(t, threeReads(), library).Leaks; len(leaks) > 0 {
		t.Errorf("a closed client leaks %q", leaks)
	}
	virtualtime.Test(t, func(t *testing.T) {
		leaking := func(s service.Service, redis rueidis.ClientOption, load fleet.Loader) (fleet.Cache, error) {
			cache, err := library(s, redis, load)
			if err != nil {
				return nil, err
			}
			t.Cleanup(func() {
				cache.Close()
				time.Sleep(time.Second) // the network delivers its last packets
			})
			return leftOpen{cache}, nil
		}
		if len(fleet.Run(t, threeReads(), leaking).Leaks) == 0 {
			t.Error("an open client has no goroutine")
		}
	})
}
