//go:build full

// Package scale_test checks that calls with many keys are complete, and that their cost grows linearly.
package scale_test

import (
	"flag"
	"fmt"
	"log/slog"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // the checks allocate gigabytes
	Main(m)
}

// defaultSize leaves over 1,000 items beside the absent ones.
const defaultSize = 1150

var smallSize = flag.Int("keys", defaultSize, "the smaller of the two sizes")

// The larger size is factor times the smaller one, and may cost maxGrowth times as much.
const factor, maxGrowth = 10, 15

// noiseBytes is the least that a step counts as allocating at the smaller size. Below that, heartbeats and emptied pools decide the ratio.
const noiseBytes = 256 << 10

// expectedFailures has the reason for each step that is known to fail, by "test/step". Such a step must fail.
var expectedFailures = map[string]string{}

// A cost is what a step took, and what was missing from its result.
type cost struct {
	step                   string
	bytes, commands, loads uint64
	incomplete             error
}

// A run is one scenario at one size, in virtual time. A test measures the allocations of the whole process, so no two runs overlap.
type run struct {
	*testing.T
	server   *Memory
	keys     []string
	commands atomic.Uint64
	loads    atomic.Uint64 // keys that the source was asked for
	costs    []cost
}

// options leave room for the larger size in L1.
func (r *run) options() nearcache.Options {
	options := OptionsFor(r.server)
	options.MaxBytes, options.Logger = 1<<30, slog.New(slog.DiscardHandler)
	return options
}

// settle lets pushes arrive and background work end.
func (r *run) settle() { time.Sleep(200 * time.Millisecond) }

// step measures do and the background work that follows. Then it calls the checks. An error of any of them makes the step incomplete.
func (r *run) step(name string, do func() error, checks ...func() error) {
	r.settle()
	var before, after runtime.MemStats
	r.commands.Store(0)
	r.loads.Store(0)
	runtime.ReadMemStats(&before)
	err := do()
	r.settle()
	runtime.ReadMemStats(&after)
	c := cost{name, after.TotalAlloc - before.TotalAlloc, r.commands.Load(), r.loads.Load(), err}
	for _, check := range checks {
		if c.incomplete == nil {
			c.incomplete = check()
		}
	}
	r.costs = append(r.costs, c)
}

// loaded returns a check that the step has asked the source for n keys.
func (r *run) loaded(n int) func() error {
	return func() error { return want("loads", int(r.loads.Load()), n) }
}

func want(what string, got, wanted int) error {
	if got != wanted {
		return fmt.Errorf("%d %s, want %d", got, what, wanted)
	}
	return nil
}

// redis sends a command that is not counted.
func (r *run) redis(name string, args ...string) any {
	reply, err := r.server.Server.Do(name, args...)
	Check(r, err)
	return reply
}

// put stores each key as its own value.
func (r *run) put(keys []string) {
	var pairs []string
	for _, key := range keys {
		pairs = append(pairs, Prefix+key, key)
	}
	r.redis("MSET", pairs...)
}

// compare runs a scenario at both sizes, and judges each of its steps.
func compare(t *testing.T, small int, scenario func(*run)) {
	var costs [2][]cost
	for i, size := range []int{small, factor * small} {
		t.Run(fmt.Sprint(size), func(t *testing.T) { // it returns when its parallel subtest has ended
			RunVirtual(t, "keys", func(t *testing.T) {
				r := &run{T: t, server: StartMemory(t)}
				for n := range size {
					r.keys = append(r.keys, fmt.Sprintf("%07d/%07d", n/10, n)) // ten keys for each of harness.Tenants
				}
				r.server.Observe(func([]string) { r.commands.Add(1) })
				scenario(r)
				costs[i] = r.costs
			})
		})
	}
	if len(costs[0]) == 0 || len(costs[0]) != len(costs[1]) {
		t.Fatalf("%d steps at the smaller size, and %d at the larger", len(costs[0]), len(costs[1]))
	}
	for i, small := range costs[0] {
		large := costs[1][i]
		t.Logf("%-32s bytes %9d ×%4.1f, commands %5d to %6d, loads %5d to %6d",
			small.step, small.bytes, float64(large.bytes)/float64(small.bytes), small.commands, large.commands, small.loads, large.loads)
		found := strings.Join(faults(small, large), "; ")
		switch reason, expected := expectedFailures[t.Name()+"/"+small.step]; {
		case expected && found == "":
			t.Errorf("%s passes: remove it from expectedFailures", small.step)
		case expected:
			t.Logf("%s fails as expected, because %s: %s", small.step, reason, found)
		case found != "":
			t.Errorf("%s: %s", small.step, found)
		}
	}
}

func faults(small, large cost) (found []string) {
	for _, err := range []error{small.incomplete, large.incomplete} {
		if err != nil {
			found = append(found, fmt.Sprintf("incomplete: %.300v", err))
		}
	}
	for what, n := range map[string][2]uint64{
		"allocated bytes": {max(small.bytes, noiseBytes), large.bytes}, "commands": {small.commands, large.commands}, "loads": {small.loads, large.loads},
	} {
		if n[1] > maxGrowth*n[0] {
			found = append(found, fmt.Sprintf("%s grow from %d to %d", what, n[0], n[1]))
		}
	}
	slices.Sort(found)
	return found
}
