package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"syscall"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidisaside"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// deadlines measures the calls of one caller that has a new context for each, as a service has. The figures cover the
// whole process, and include that context. Each call has a new key.
func deadlines(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	const calls = 1000 // in each turn
	data, err := bare(server)
	if err != nil {
		return nil, err
	}
	defer data.Close()
	turns := rounds + 1 // the first turn opens the connections
	stored, err := seed(ctx, data, 5*turns*calls)
	if err != nil {
		return nil, err
	}
	cold := lists.Map(stored[:2*turns*calls], func(key string) string { return key + "cold" })
	load := func(context.Context, string) (string, error) { return "a loaded value", nil }
	client, cache, err := open(ctx, server, 256<<20, nearcache.Config[string]{Codec: nearcache.String(), Load: load})
	if err != nil {
		return nil, err
	}
	defer client.Close(ctx)

	// rueidisaside has its own server, or its figures would include nearcache's invalidations.
	other, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return nil, err
	}
	defer other.Close()
	aside, err := rueidisaside.NewClient(rueidisaside.ClientOption{
		ClientOption: rueidis.ClientOption{InitAddress: []string{other.Addr()}}, UseLuaLock: !other.Version().AtLeast(7, 0),
	})
	if err != nil {
		return nil, err
	}
	defer aside.Close()
	if _, err := seed(ctx, aside.Client(), len(stored)); err != nil {
		return nil, err
	}

	get := func(ctx context.Context, key string) error {
		_, err := cache.Get(ctx, key[len(prefix):])
		return err
	}
	getAside := func(ctx context.Context, key string) error {
		_, err := aside.Get(ctx, time.Hour, key, load)
		return err
	}
	remove := func(ctx context.Context, key string) error { return cache.Delete(ctx, key[len(prefix):]) }

	var all []*timedCall
	add := func(call func(context.Context, string) error, keys *[]string, timeout time.Duration) *timedCall {
		all = append(all, &timedCall{call: call, unused: keys, timeout: timeout})
		return all[len(all)-1]
	}
	patient := add(get, &stored, time.Hour)
	miss, missAside := add(get, &stored, time.Second), add(getAside, &stored, time.Second)
	loaded, loadedAside := add(get, &cold, time.Second), add(getAside, &cold, time.Second)
	deletion, deletionAside := add(remove, &stored, time.Second), add(aside.Del, &stored, time.Second)
	for range turns {
		for _, c := range all {
			// The fence keeps a turn's last invalidations out of the next turn.
			if err := errors.Join(client.Fence(ctx), c.turn(ctx, calls)); err != nil {
				return nil, err
			}
		}
	}
	return []row{
		miss.allocationsRow("a miss with a deadline of 1 s", missAside, 35),
		loaded.allocationsRow("a cold load", loadedAside, 90),
		deletion.allocationsRow("Delete", deletionAside, 12),
		miss.cpuRow("a miss, CPU with a deadline of 1 s against 1 h", patient),
		miss.cpuRow("a miss, CPU against rueidisaside", missAside),
		loaded.cpuRow("a cold load, CPU against rueidisaside", loadedAside),
		deletion.cpuRow("Delete, CPU against rueidisaside", deletionAside),
	}, nil
}

// A timedCall is one kind of call with a timeout, and its cost in each turn.
type timedCall struct {
	call    func(ctx context.Context, key string) error
	unused  *[]string // the Redis keys that no call has had
	timeout time.Duration

	allocations, nanoseconds []float64
}

func (c *timedCall) turn(ctx context.Context, calls int) error {
	keys := (*c.unused)[:calls]
	*c.unused = (*c.unused)[calls:]
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	began, err := processCPU()
	if err != nil {
		return err
	}
	for _, key := range keys {
		request, cancel := context.WithTimeout(ctx, c.timeout)
		err := c.call(request, key)
		cancel()
		if err != nil {
			return err
		}
	}
	ended, err := processCPU()
	runtime.ReadMemStats(&after)
	c.allocations = append(c.allocations, float64(after.Mallocs-before.Mallocs)/float64(calls))
	c.nanoseconds = append(c.nanoseconds, float64(ended-began)/float64(calls))
	return err
}

func (c *timedCall) allocationsRow(what string, aside *timedCall, target float64) row {
	own := math.Round(median(c.allocations[1:]))
	figure := fmt.Sprintf("%.0f (rueidisaside: %.0f)", own, median(aside.allocations[1:]))
	return row{what + ", allocations", figure, fmt.Sprintf("≤ %.0f", target), own <= target}
}

func (c *timedCall) cpuRow(what string, other *timedCall) row {
	a, b := time.Duration(median(c.nanoseconds[1:])), time.Duration(median(other.nanoseconds[1:]))
	r := untargeted(what, ratio(a, b))
	r.figure += timed(a, b)
	return r
}

// processCPU returns the user and system time that this process has used.
func processCPU() (time.Duration, error) {
	var own syscall.Rusage
	err := syscall.Getrusage(syscall.RUSAGE_SELF, &own)
	return time.Duration(own.Utime.Nano() + own.Stime.Nano()), err
}
