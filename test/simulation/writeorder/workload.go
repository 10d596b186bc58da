package writeorder

import (
	"fmt"
	"math/rand/v2"
	"time"
)

const ms = time.Millisecond

// A Workload is the input of one run.
type Workload struct {
	Setup
	seed        uint64
	connections int           // the node's shared connections to each server: 1, 2 or 4
	roundTrip   time.Duration // to Redis
	callers     [][]step
	sweeper     []step // writes of the whole cache; the first acknowledged one is the last
	faults      faults
}

// A Setup is a deployment with a cache.
type Setup struct {
	Cluster  bool
	Failover bool // a replica that has all writes replaces a primary, while connections hang
	Tagged   bool
	Loader   Loader
}

// A Loader says where a cache's loader comes from. Every loader answers that the row does not exist.
type Loader string

// The kinds of loaders.
const (
	NoLoader Loader = "no loader" // Redis holds the only copy
	Load     Loader = "Load"
	GetFunc  Loader = "GetFunc" // only the reads pass one
)

// Setups returns all combinations.
func Setups() (all []Setup) {
	for _, cluster := range []bool{false, true} {
		for _, failover := range []bool{false, true} {
			for _, tagged := range []bool{false, true} {
				for _, loader := range []Loader{NoLoader, Load, GetFunc} {
					all = append(all, Setup{cluster, failover, tagged, loader})
				}
			}
		}
	}
	return all
}

func (s Setup) String() string {
	text := "one server"
	if s.Cluster {
		text = "a cluster"
	}
	if s.Failover {
		text += ", a failover"
	}
	if s.Tagged {
		text += ", tags"
	}
	return fmt.Sprintf("%s, %s", text, s.Loader)
}

// An action is a method of the cache or the client.
type action string

const (
	get              action = "Get"
	set              action = "Set"
	setMany          action = "SetMany"
	update           action = "Update"
	touch            action = "Touch"
	remove           action = "Delete"
	removeMany       action = "DeleteMany"
	invalidate       action = "Invalidate"
	invalidateTag    action = "InvalidateTag"
	invalidateAll    action = "InvalidateAll"
	invalidatePrefix action = "InvalidatePrefix"
	clearCache       action = "Clear"
)

func (a action) stores() bool { return a == set || a == setMany || a == update }

// A step is one call of a caller. A caller has two items, which share a tag.
type step struct {
	after    time.Duration // the pause before the call
	do       action
	item     int           // 0 or 1; a batch and a tag have both
	deadline time.Duration // 0: none; negative: the context has already ended
	cancel   bool          // the context is cancelled at that time instead
	restores bool          // the value is the caller's last acknowledged one, which a late Update may still expect
	large    bool          // the value takes a connection of its own
	final    bool          // a success after a failure ends the caller, so that no further write hides a fault
}

// faults are what happens to the network and to Redis.
type faults struct {
	after   time.Duration // from the start of the callers
	hang    time.Duration // about two in five data connections hold back their commands for so long
	stall   time.Duration // all connections do
	lingers bool          // a connection that the node closes still delivers what it holds

	failoverAfter time.Duration // from the start of the hang
	crashes       bool          // the former primary is gone; otherwise it refuses or redirects the late writes
}

const (
	callers = 40
	// longestHang makes rueidis close every connection that hangs.
	longestHang = 8 * time.Second
	// connWriteTimeout is the shortest hang after which rueidis may close a connection. No client can order what that
	// connection still delivers, so such a hang loses its commands. A node that closes one sooner has no excuse.
	connWriteTimeout = 2 * time.Second
)

// Generate returns the workload of a seed for a setup.
func Generate(setup Setup, seed uint64) Workload {
	r := rand.New(rand.NewPCG(seed, 0))
	w := Workload{
		Setup: setup, seed: seed,
		connections: pick(r, 1, 2, 4, 4), roundTrip: pick(r, ms, ms, 10*ms), faults: drawFaults(r),
	}
	writes := []action{set, set, setMany, setMany, update, touch, remove, removeMany, invalidate}
	sweeps := []action{clearCache, invalidatePrefix}
	if setup.Tagged {
		writes = append(writes, invalidateTag, invalidateTag)
		sweeps = append(sweeps, invalidateAll)
	}
	hasLarge := oneIn(r, 4)
	for range callers {
		w.callers = append(w.callers, drawCaller(r, writes, hasLarge))
	}
	if oneIn(r, 3) {
		w.sweeper = drawSweeper(r, pick(r, sweeps...))
	}
	return w
}

func drawFaults(r *rand.Rand) faults {
	f := faults{
		after:         100*ms + upTo(r, 200*ms),
		hang:          pick(r, 150*ms, 400*ms, 1400*ms, 1400*ms, 2500*ms, longestHang),
		failoverAfter: pick(r, 20*ms, 100*ms, 300*ms, 1200*ms),
		crashes:       oneIn(r, 3),
	}
	f.stall = min(f.hang, pick(r, 0, 0, 0, 0, 200*ms, 1200*ms))
	f.lingers = oneIn(r, 2) && f.hang < connWriteTimeout
	return f
}

func drawCaller(r *rand.Rand, writes []action, hasLarge bool) []step {
	steps := []step{{do: setMany}}
	pause, item := upTo(r, 400*ms), 0
	for range 3 + r.IntN(10) {
		if oneIn(r, 5) {
			item = 1 - item
		}
		if oneIn(r, 8) {
			steps = append(steps, step{after: pause, do: get, item: item, deadline: 20 * ms})
			pause = 0
		}
		s := drawCall(r, pick(r, writes...), pause)
		s.item, s.restores, s.final = item, oneIn(r, 3), !oneIn(r, 4)
		s.large = hasLarge && oneIn(r, 20)
		steps = append(steps, s)
		pause = pick(r, 0, 0, ms, 10*ms, 100*ms)
	}
	return steps
}

func drawSweeper(r *rand.Rand, do action) []step {
	steps := []step{drawCall(r, do, 200*ms+upTo(r, 1200*ms))}
	for range pick(r, 0, 8, 8) {
		steps = append(steps, drawCall(r, do, 20*ms))
	}
	return steps
}

func drawCall(r *rand.Rand, do action, pause time.Duration) step {
	deadline := pick(r, 0, 0, ms, 20*ms, 100*ms, 100*ms, 500*ms, -ms)
	return step{after: pause, do: do, deadline: deadline, cancel: oneIn(r, 3)}
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func oneIn(r *rand.Rand, n int) bool { return r.IntN(n) == 0 }

func upTo(r *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(r.Int64N(int64(limit/ms))) * ms
}

// String describes all but the calls.
func (w Workload) String() string {
	f := w.faults
	text := fmt.Sprintf("%v; %d shared connections; a round trip of %v", w.Setup, w.connections, w.roundTrip)
	text += fmt.Sprintf("; at %v a hang of %v and a stall of %v", f.after, f.hang, f.stall)
	text += fmt.Sprintf(" (closed connections deliver: %t)", f.lingers)
	if w.Failover {
		text += fmt.Sprintf("; at %v the failover (a crash: %t)", f.after+f.failoverAfter, f.crashes)
	}
	return text
}
