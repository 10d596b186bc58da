package main

import (
	"context"
	"regexp"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// usage is what a client holds and does while it gets no calls.
type usage struct {
	connections, departed, goroutines int
	commands, tokens                  float64 // a second
}

// idleWindow is how long rates are measured.
const idleWindow = 2 * time.Second

var labeledStacks = regexp.MustCompile(`(?m)^(\d+) @.*\n# labels: .*"actor":"([^"]+)"`)

// goroutinesByActor counts goroutines by the label that actor.spawn gives.
func goroutinesByActor() map[string]int {
	var profile strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&profile, 1) // a Builder never fails
	counts := map[string]int{}
	for _, match := range labeledStacks.FindAllStringSubmatch(profile.String(), -1) {
		n, _ := strconv.Atoi(match[1])
		counts[match[2]] += n
	}
	return counts
}

// held returns the usage of each actor, without rates.
func (d *drill) held() map[*actor]usage {
	goroutines, all := goroutinesByActor(), map[*actor]usage{}
	for _, a := range d.actors {
		u := usage{goroutines: goroutines[a.String()]}
		u.connections, u.departed = a.tap.connections()
		all[a] = u
	}
	return all
}

func (d *drill) measure(ctx context.Context) map[*actor]usage {
	began := time.Now()
	for _, a := range d.actors {
		a.tap.commands.Store(0)
		a.tap.tokenRequests.Store(0)
	}
	_ = background.Pause(ctx, idleWindow)
	all := d.held()
	for a, u := range all {
		seconds := time.Since(began).Seconds()
		u.commands, u.tokens = float64(a.tap.commands.Load())/seconds, float64(a.tap.tokenRequests.Load())/seconds
		all[a] = u
	}
	return all
}

// awaitIdle waits until each client that is open uses what it did before the event. It keeps the first measurement that shows this.
func (d *drill) awaitIdle(ctx context.Context, all outcomes) {
	results := lists.Map(d.actors, func(a *actor) *outcome { return all[a] })
	pending, began := d.inPhase(steady, starting), time.Now()
	d.await(ctx, idleLimit, 0, func() bool {
		now := d.measure(ctx)
		for _, a := range pending {
			all[a].after, all[a].servers = now[a], len(d.servers())
		}
		pending = lists.Filter(pending, func(a *actor) bool {
			excess := all[a].excess(results, d.untimed)
			if slices.ContainsFunc(excess, func(f finding) bool { return !f.Check.isRate() }) {
				began = time.Now() // rateLimit counts once the surplus connections, which send pings, are closed
			}
			return len(excess) > 0 && time.Since(began) < rateLimit
		})
		return len(pending) == 0
	})
}

// awaitClosed waits until the library's clients hold nothing.
func (d *drill) awaitClosed(ctx context.Context, all outcomes) {
	results := lists.Map(d.actors, func(a *actor) *outcome { return all[a] })
	time.Sleep(closeDeadline)
	d.await(ctx, workLimit, time.Second, func() bool {
		for a, u := range d.held() {
			all[a].left = u
		}
		return len(lists.Filter(results, func(o *outcome) bool { return o.leaks(results) })) == 0
	})
}
