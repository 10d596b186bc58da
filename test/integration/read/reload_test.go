package read_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// tripTime is the time of a round trip in these tests. Nothing else takes a noticeable part of it.
const tripTime = 4 * time.Millisecond

// tripsUntilHit reads a key until L1 answers, and returns how many round trips that took.
func tripsUntilHit(t *testing.T, cache *nearcache.Cache[string], want string) int {
	t.Helper()
	began := time.Now()
	for range 10 {
		asked := time.Now()
		if Want(t, cache, "k", want); time.Since(asked) == 0 {
			break
		}
	}
	return int(time.Since(began) / tripTime)
}

// A reload is the lease, the store, and the read that fills L1. If the key holds a value after all, the lease's round trip returns it.
func TestAReloadTakesThreeRoundTrips(t *testing.T) {
	type node struct {
		server *Memory
		cache  *nearcache.Cache[string]
	}
	for name, test := range map[string]struct {
		change      func(*testing.T, node)
		pushDelay   time.Duration // beyond the reply
		unheld      bool          // the node has loaded the item, but L1 does not hold it
		value       string
		trips, sets int
	}{
		"another program deletes":       {change: func(t *testing.T, n node) { n.server.Do(t, "DEL", "test:k"); time.Sleep(tripTime) }, value: "loaded", trips: 3, sets: 1},
		"L1 did not hold the item":      {change: func(t *testing.T, n node) { n.server.Do(t, "DEL", "test:k"); time.Sleep(tripTime) }, unheld: true, value: "loaded", trips: 3, sets: 1},
		"this node deletes":             {change: func(t *testing.T, n node) { Check(t, n.cache.Delete(t.Context(), "k")) }, value: "loaded", trips: 3, sets: 1},
		"pushes come after the replies": {change: func(t *testing.T, n node) { Check(t, n.cache.Delete(t.Context(), "k")) }, pushDelay: 100 * time.Microsecond, value: "loaded", trips: 3, sets: 1},
		"another program sets":          {change: func(t *testing.T, n node) { n.server.Do(t, "SET", "test:k", "set"); time.Sleep(tripTime) }, value: "set", trips: 1, sets: 1},
		"this node sets":                {change: func(t *testing.T, n node) { Check(t, n.cache.Set(t.Context(), "k", "set")); time.Sleep(tripTime) }, value: "set", trips: 1},
		"another node has reloaded": {change: func(t *testing.T, n node) {
			n.server.Do(t, "DEL", "test:k")
			Want(t, StringCache(t, Open(t, OptionsFor(n.server)), Always("theirs")), "k", "theirs")
			time.Sleep(tripTime)
		}, value: "theirs", trips: 1},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			options := OptionsFor(server)
			OneConnection(&options) // a new connection would take round trips
			cache := StringCache(t, Open(t, options), func(context.Context, string) (string, error) {
				time.Sleep(tripTime / 10) // the lease's push arrives
				return "loaded", nil
			})
			Want(t, cache, "other", "loaded") // makes the connections, and sends the script
			server.SetLatency(tripTime / 2)
			server.DelayLinks(test.pushDelay)
			if test.unheld {
				Want(t, cache, "k", "loaded")
			} else if trips := tripsUntilHit(t, cache, "loaded"); trips != 4 {
				t.Errorf("the first load took %d round trips, want 4", trips)
			}
			test.change(t, node{server, cache})
			sets := Calls(t, server, "set")
			if trips := tripsUntilHit(t, cache, test.value); trips != test.trips {
				t.Errorf("%d round trips, want %d", trips, test.trips)
			}
			if sets = Calls(t, server, "set") - sets; sets != test.sets {
				t.Errorf("%d attempts to take the lease, want %d", sets, test.sets)
			}
		})
	}
}

// The pushes of a node's own deletion, marker and value may all arrive after it has stored the value. None of them means that the value is gone.
func TestANodeDoesNotLeaseWhatItHasJustStored(t *testing.T) {
	for _, pushDelay := range []time.Duration{tripTime / 40, tripTime * 3 / 2, 5 * tripTime} {
		RunVirtual(t, pushDelay.String(), func(t *testing.T) {
			server := StartMemory(t)
			options := OptionsFor(server)
			OneConnection(&options)
			cache := NewCache(t, Open(t, options), nearcache.Config[string]{
				Codec: nearcache.String(), Load: Always("v"), Store: func(context.Context, string, string) error { return nil },
			})
			Want(t, cache, "other", "v") // makes the connections, and sends the script
			server.SetLatency(tripTime / 2)
			server.DelayLinks(pushDelay)
			wantNoLease := func(after string) {
				sets := Calls(t, server, "set")
				for range 10 {
					Want(t, cache, "k", "v")
					time.Sleep(tripTime)
				}
				if sets = Calls(t, server, "set") - sets; sets != 0 {
					t.Errorf("%d attempts to take the lease after %s", sets, after)
				}
			}
			Want(t, cache, "k", "v")
			wantNoLease("the first load")
			Check(t, cache.Delete(t.Context(), "k"))
			Want(t, cache, "k", "v")
			wantNoLease("a reload")
			Check(t, cache.Set(t.Context(), "k", "v"))
			wantNoLease("Set with Store")
			_, err := cache.Update(t.Context(), "k", func(old string, _ bool) (string, error) { return old, nil })
			Check(t, err)
			wantNoLease("Update with Store")
		})
	}
}

// A node that guesses wrongly that a key is missing still gets the value, whatever happens to its lease.
func TestAReadAfterAnInvalidationNeedsNoWrite(t *testing.T) {
	for name, fault := range map[string]func(*Memory){
		"Redis is full":    func(m *Memory) { m.Server.SetFull(true) },
		"SET is forbidden": func(m *Memory) { m.Server.Disable("SET") },
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			client := Open(t, OptionsFor(server))
			cache := StringCache(t, client, Always("loaded"))
			Warm(t, cache, "k", "loaded")
			server.Do(t, "SET", "test:k", "set")
			Fence(t, client)
			fault(server)
			Want(t, cache, "k", "set")
			if !InLocal(cache, "k") {
				t.Error("the value is not in L1")
			}
		})
	}
}

func TestAWaiterFetchesOnceAndFillsL1(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		slow := func(context.Context, string) (string, error) { time.Sleep(time.Second); return "loaded", nil }
		loader, waiter := StringCache(t, Open(t, OptionsFor(server)), slow), StringCache(t, Open(t, OptionsFor(server)), slow)
		loaded := Reading(t.Context(), loader, "k")
		time.Sleep(100 * time.Millisecond)
		gets := Calls(t, server, "get")
		Want(t, waiter, "k", "loaded")
		if gets = Calls(t, server, "get") - gets; gets != 2 {
			t.Errorf("%d fetches, want one before the wait and one after it", gets)
		}
		if !InLocal(waiter, "k") {
			t.Error("the value is not in L1")
		}
		Receive(t, "the load", loaded)
	})
}

// Readers that miss all the time overtake each other's fetches. That must end although they never pause.
func TestABusyKeyReturnsToL1(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		server.Do(t, "SET", "test:k", "v")
		server.Do(t, "SET", "test:other", "v")
		options := OptionsFor(server)
		OneConnection(&options)
		cache := StringCache(t, Open(t, options), nil)
		Want(t, cache, "other", "v")
		var readers sync.WaitGroup
		server.SetLatency(tripTime / 2)
		trips := make([]int, 2)
		readers.Go(func() { trips[0] = tripsUntilHit(t, cache, "v") })
		time.Sleep(tripTime / 2)
		readers.Go(func() {
			Want(t, cache, "k", "v", nearcache.Fresh())
			trips[1] = tripsUntilHit(t, cache, "v")
		})
		readers.Wait()
		if slices.Max(trips) > 1 {
			t.Errorf("the readers needed %v round trips until a hit", trips)
		}
	})
}

// A deletion ends a load's lease, and another load begins. A node that has hardly waited does not add a third.
func TestAWaiterThatMeetsASecondLeaseSoonWaitsForIt(t *testing.T) {
	for wait, wantLoads := range map[time.Duration]int64{5 * time.Millisecond: 0, 100 * time.Millisecond: 1} {
		RunVirtual(t, wait.String(), func(t *testing.T) {
			const lease = "\x00nearcache\x00lease\x00"
			server := StartMemory(t)
			var loads atomic.Int64
			cache := StringCache(t, Open(t, OptionsFor(server)), func(context.Context, string) (string, error) { loads.Add(1); return "v", nil })
			server.Do(t, "SET", "test:k", lease+"FIRST", "PX", "5000")
			answer := Reading(t.Context(), cache, "k")
			time.Sleep(wait)
			server.Do(t, "SET", "test:k", lease+"SECOND", "PX", "5000")
			time.Sleep(wait)
			server.Do(t, "SET", "test:k", "v")
			if got := Receive(t, "the read", answer); got.Err != nil || loads.Load() != wantLoads {
				t.Errorf("%+v after %d loads, want %d", got, loads.Load(), wantLoads)
			}
		})
	}
}
