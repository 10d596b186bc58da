package observe_test

import (
	"context"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// The second deletions of cancelled requests pass through the queue of pending invalidations. The alert
// NearcacheInvalidationsWait stays quiet only if that queue keeps becoming empty, which restarts its age.
func TestAgeOfPendingInvalidationsWithCancelledRequests(t *testing.T) {
	const seconds = 4
	for name, c := range map[string]struct {
		roundTrip time.Duration
		perSecond int
		frozen    bool
		grows     bool
	}{
		"one for each round trip": {roundTrip: time.Millisecond, perSecond: 1000},
		"ten for each round trip": {roundTrip: 100 * time.Millisecond, perSecond: 100, grows: true}, // a documented limit
		"a frozen Redis":          {roundTrip: time.Millisecond, perSecond: 10, frozen: true, grows: true},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				server := StartMemory(t)
				route := server.Server.NewRoute()
				route.SetLatency(c.roundTrip / 2)
				options := OptionsFor(server)
				options.Redis = route.Option()
				client := Open(t, options)
				if c.frozen {
					route.Freeze(memory.All)
					defer route.Freeze(memory.None)
				}
				age := greatestPendingAge(t, client, seconds*c.perSecond, time.Second/time.Duration(c.perSecond))
				if grows := age > time.Second; age == 0 || grows != c.grows {
					t.Errorf("the age has reached %v in %d s; want it to grow: %v", age, seconds, c.grows)
				}
			})
		})
	}
}

// greatestPendingAge deletes different keys with an ended context, at random intervals, and samples the age meanwhile.
func greatestPendingAge(t *testing.T, client *nearcache.Client, keys int, meanPause time.Duration) (age time.Duration) {
	cache := NewCache(t, client, nearcache.Config[string]{
		Load: func(context.Context, string) (string, error) { return "value", nil },
	})
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	random := rand.New(rand.NewPCG(1, 1))
	for i := range keys {
		_ = cache.Delete(ended, strconv.Itoa(i)) // it goes on in the background
		time.Sleep(time.Duration(random.ExpFloat64() * float64(meanPause)))
		if since := client.Health().Undelivered.Since; !since.IsZero() {
			age = max(age, time.Since(since))
		}
	}
	return age
}
