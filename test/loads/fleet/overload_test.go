package fleet_test

import (
	"cmp"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/test/loads/fleet"
	"github.com/go-nearcache/nearcache/test/loads/service"
)

// In each overload, one node gets 80 reads a second. Its source has ten connections.
const (
	pace        = time.Second / 80
	connections = 10
	heldKeys    = 200 // the node has read them before the event
	orphanedKey = heldKeys

	eventAt   = 3 * time.Second
	justAfter = 2 * time.Second
	wellAfter = 5 * time.Second
)

type overload struct {
	name     string
	event    service.Event
	key      func(read int) int
	load     time.Duration // 0 is 100 ms
	deadline time.Duration // 0 is a second

	// maxFailed is the percentage of reads that may fail during the event, in the next 2 s, and in the 5 s after those.
	maxFailed [3]float64
}

var overloads = []overload{
	{
		name: "slow-source", event: service.Event{Kind: service.SlowSource, Lasts: 5 * time.Second, Factor: 10},
		key: missEvery(1), maxFailed: [3]float64{100, 10, 2}, // a slow query takes a read's whole time
	},
	{
		name: "outage-overload", event: service.Event{Kind: service.RedisOutage, Lasts: 5 * time.Second},
		key: missEvery(10), load: 2 * connections * pace, // the source can answer half of all reads
		maxFailed: [3]float64{90, 15, 2},
	},
	{
		name: "loader-killed", event: service.Event{Kind: service.KilledNode, Lasts: 2500 * ms},
		key: func(int) int { return orphanedKey }, maxFailed: [3]float64{2, 2, 2},
	},
	{
		name: "late-pushes", event: service.Event{Kind: service.LateTracking, Lasts: 5 * time.Second, Delay: 600 * ms},
		key: heldKey, deadline: 500 * ms, maxFailed: [3]float64{0, 2, 2},
	},
	{
		name: "slow-command", event: service.Event{Kind: service.RedisPause, Lasts: 2500 * ms},
		key: missEvery(50), deadline: 7500 * ms, maxFailed: [3]float64{2, 2, 2},
	},
}

func heldKey(read int) int { return read % heldKeys }

// missEvery makes every nth read ask for a new key, and the others for a held one.
func missEvery(n int) func(int) int {
	return func(read int) int {
		if read%n == 0 {
			return heldKeys + read
		}
		return heldKey(read)
	}
}

// service sends the reads to node 1. Node 0 only exists to be killed.
func (o overload) service() service.Service {
	s := service.Service{
		Nodes: 2, RoundTrip: ms, TTL: 10 * time.Minute, LoadTimeout: 5 * time.Second, Event: o.event,
		Source: service.Source{Load: cmp.Or(o.load, 100*ms), Limit: service.Pool, Capacity: connections},
	}
	s.Event.At = eventAt

	held := make([]int, heldKeys)
	for key := range held {
		held[key] = key
	}
	for _, at := range []time.Duration{0, time.Second} { // the push of a load's own write may remove its item from L1
		s.Requests = append(s.Requests, service.Request{At: at, Node: 1, Kind: service.GetMany, Keys: held})
	}
	if o.event.Kind == service.KilledNode {
		fatal := service.Request{At: eventAt - s.Source.Load/2, Node: 0, Kind: service.Get, Keys: []int{orphanedKey}}
		s.Requests = append(s.Requests, fatal)
	}
	for read := range int((o.event.Lasts + justAfter + wellAfter) / pace) {
		s.Requests = append(s.Requests, service.Request{
			At: eventAt + time.Duration(read)*pace + pace/2, Node: 1, Kind: service.Get,
			Keys: []int{o.key(read)}, Deadline: cmp.Or(o.deadline, time.Second),
		})
	}
	return s
}

func (o overload) tallies(log *fleet.Log) [3]service.Tally {
	end := eventAt + o.event.Lasts
	return [3]service.Tally{
		log.Tally(eventAt, end), log.Tally(end, end+justAfter), log.Tally(end+justAfter, fleet.Forever),
	}
}

func TestOverload(t *testing.T) {
	periods := [3]string{"during the event", "0 to 2 s after", "2 to 7 s after"}
	policies := map[string]nearcache.Options{
		"default":            {},
		"RequireKeyTracking": {Tracking: nearcache.RequireKeyTracking},
	}
	for _, o := range overloads {
		control := o.tallies(run(t, o.service(), fleet.CacheAside))
		for policy, options := range policies {
			t.Run(o.name+"/"+policy, func(t *testing.T) {
				for i, got := range o.tallies(run(t, o.service(), fleet.Library(options))) {
					t.Logf("%s: %d of %d reads fail, with %d queries; cache-aside: %d, with %d",
						periods[i], got.Failed, got.Reads, got.Queries, control[i].Failed, control[i].Queries)
					if got.FailedPercent() > o.maxFailed[i] {
						t.Errorf("%s: %.1f %% of the reads fail, want at most %v %%",
							periods[i], got.FailedPercent(), o.maxFailed[i])
					}
				}
			})
		}
	}
}
