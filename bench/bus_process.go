package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// busVariable is the environment variable that makes this program call serveBus. Its value is a library's id, "@" and
// the address of Redis.
const busVariable = "NEARCACHE_BENCH_BUS"

const (
	busSubscribers = 3
	busTurnTime    = 150 * time.Millisecond
	// busBurst is how many messages are published before the subscribers must catch up. Without a limit, a fast
	// publisher would overflow their queues, or Redis's output buffers.
	busBurst = 1024
	// busBallast stands for a service's own heap. Without it, the library with the largest buffers would have the
	// fewest garbage collections.
	busBallast = 32 << 20
)

// A busScenario is a number of publishing goroutines, and the size of their payloads.
type busScenario struct{ Publishers, Bytes int }

type busTurn struct {
	Scenario busScenario
	Profile  string // the file for a CPU profile, or ""
}

// A busCost is what one turn has measured.
type busCost struct {
	Rate                             float64 // messages a second
	Microseconds, Allocations, Bytes float64 // of the whole process, for each message
}

// A busFleet is one publishing node and the subscribing nodes of one library.
type busFleet struct {
	publisher busNode
	missing   atomic.Int64  // payload bytes of the current burst that have yet to reach a handler
	delivered chan struct{} // no byte is missing
}

// serveBus runs the turns of one library.
func serveBus(ctx context.Context) error {
	id, address, _ := strings.Cut(os.Getenv(busVariable), "@")
	at := slices.IndexFunc(busLibraries, func(l busLibrary) bool { return l.id == id })
	if at < 0 {
		return fmt.Errorf("%s: there is no library %q", busVariable, id)
	}
	ballast := make([]byte, busBallast)
	defer runtime.KeepAlive(ballast)
	runtime.KeepAlive(bytes.Clone(ballast)) // grow the heap now, so that no turn pays for its page faults
	runtime.GC()

	fleet := &busFleet{delivered: make(chan struct{}, 1)}
	topic := fmt.Sprint("events-", os.Getpid())
	for i := range 1 + busSubscribers {
		node, err := busLibraries[at].open(address, topic)
		if err != nil {
			return err
		}
		defer node.close()
		if i == 0 {
			fleet.publisher = node
		} else if err := node.subscribe(ctx, fleet.receive); err != nil {
			return err
		}
	}
	return serveRounds(fleet.turn)
}

func (f *busFleet) receive(size int) {
	if f.missing.Add(-int64(size)) == 0 {
		wake(f.delivered)
	}
}

func (f *busFleet) turn(turn busTurn) (cost busCost, err error) {
	stopProfile, err := profileCPU(turn.Profile)
	if err != nil {
		return cost, err
	}
	defer stopProfile()
	payload := make([]byte, turn.Scenario.Bytes)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	cpuBefore, beforeErr := processCPU()
	began, messages := time.Now(), 0.0
	for time.Since(began) < busTurnTime {
		if err := f.burst(turn.Scenario.Publishers, payload); err != nil {
			return cost, err
		}
		messages += busBurst
	}
	took := time.Since(began)
	cpuAfter, afterErr := processCPU()
	runtime.ReadMemStats(&after)
	return busCost{
		Rate:         messages / took.Seconds(),
		Microseconds: float64((cpuAfter - cpuBefore).Microseconds()) / messages,
		Allocations:  float64(after.Mallocs-before.Mallocs) / messages,
		Bytes:        float64(after.TotalAlloc-before.TotalAlloc) / messages,
	}, errors.Join(beforeErr, afterErr)
}

// burst publishes busBurst messages, and waits until every subscriber has handled them.
func (f *busFleet) burst(publishers int, payload []byte) error {
	f.missing.Add(int64(busBurst * busSubscribers * len(payload)))
	failures := make([]error, publishers)
	var all sync.WaitGroup
	for i := range publishers {
		all.Go(func() {
			for range busBurst / publishers {
				// This context is the cheapest for the bare clients.
				if err := f.publisher.publish(context.Background(), payload); err != nil {
					failures[i] = err
					return
				}
			}
		})
	}
	all.Wait()
	if err := errors.Join(failures...); err != nil {
		return err
	}
	select {
	case <-f.delivered:
		return nil
	case <-time.After(time.Minute):
		return fmt.Errorf("%d deliveries are missing after a minute", f.missing.Load()/int64(len(payload)))
	}
}

// wake signals a channel of capacity 1 without blocking. This file cannot use background.Signal, because
// scripts/bench-against also compiles it in older trees, where that package has another path.
func wake(receiver chan<- struct{}) {
	select {
	case receiver <- struct{}{}:
	default:
	}
}
