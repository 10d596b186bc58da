package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// A drill is one event on a site of its own, under the traffic of all its actors.
type drill struct {
	*site
	event    *drillEvent
	clients  []*drillClient
	untimed  bool // no verdict depends on the speed of the machine
	outsider *outsider
	actors   []*actor
	stalls   stallMeter
	spared   string // see sparedChannel

	strike   func() // starts and closes the actors of those phases; only the first call counts
	underWay atomic.Bool

	peers     sync.Map // by topic, a *station
	stopPeers func()
}

// The limits of the waits of a drill. Each ends as soon as its condition holds. Without time in the verdicts, all are untimedLimit.
const (
	workLimit    = 15 * time.Second
	rateLimit    = 15 * time.Second
	idleLimit    = 75 * time.Second // idle connections may stay for a minute
	untimedLimit = 90 * time.Second
)

// limit returns how long the drill waits for what should take at most timed.
func (d *drill) limit(timed time.Duration) time.Duration {
	if d.untimed {
		return untimedLimit
	}
	return timed
}

// await polls until the condition holds or the limit has passed. Stalls of the process extend the limit, to at most twice.
func (d *drill) await(ctx context.Context, limit, pace time.Duration, condition func() bool) {
	limit = d.limit(limit)
	began, stalled := time.Now(), d.stalls.total()
	for !condition() && time.Since(began) < limit+min(limit, d.stalls.total()-stalled) {
		if background.Pause(ctx, pace) != nil {
			return
		}
	}
}

// runDrill does an event, and returns what each client made of it.
func runDrill(ctx context.Context, request drillRequest) (_ []*outcome, err error) {
	e := eventNamed(request.Event)
	d := &drill{event: e, clients: e.clientsOf(request.Clients), untimed: request.Untimed, stopPeers: func() {}}
	d.site, err = openSite(ctx, cmp.Or(e.topology, request.Topology), e, settingsOf(request.Seed, e))
	defer func() { err = errors.Join(err, d.close()) }()
	if err != nil {
		return nil, err
	}
	d.outsider = &outsider{site: d.site, oracle: oracle.New(oracle.Options{Keys: announcedKeys + drillKeys, Retain: time.Minute, Sourced: func(key int) bool { return key >= drillKeys }})}
	d.outsider.announces = slices.ContainsFunc(d.clients, func(c *drillClient) bool { return c.announced })
	defer d.outsider.close()
	if err := d.outsider.connect(ctx); err != nil {
		return nil, err
	}
	if err := d.outsider.stock(ctx); err != nil {
		return nil, err
	}
	dialTimeout := e.dialTimeout
	if d.untimed {
		dialTimeout = rig.Patience
	}
	for _, c := range d.clients {
		for _, p := range c.phases() {
			d.actors = append(d.actors, &actor{
				drill: d, client: c, phase: p, ownPrefix: c.writePrefix(p),
				tap: &tap{site: d.site, dialTimeout: dialTimeout, lifetime: e.lifetime},
			})
		}
	}
	if e.prepare != nil {
		if err := e.prepare(ctx, d); err != nil {
			return nil, err
		}
	}
	if d.spared, err = d.sparedChannel(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go d.stalls.run(ctx)
	return d.run(ctx)
}

func (d *drill) inPhase(wanted ...phase) []*actor {
	return lists.Filter(d.actors, func(a *actor) bool { return slices.Contains(wanted, a.phase) })
}

// outcomes are what is known of each actor so far.
type outcomes map[*actor]*outcome

func (d *drill) run(ctx context.Context) ([]*outcome, error) {
	all, began := outcomes{}, time.Now()
	for _, a := range d.actors {
		all[a] = &outcome{Client: a.client.name, Phase: a.phase, client: a.client}
	}
	early := d.inPhase(steady, closing, hitsOnly)
	if err := d.underTraffic(ctx, all, func(traffic context.Context) error {
		for _, a := range early {
			a.spawn(traffic, a.start)
		}
		for a, r := range d.awaitWorking(ctx, early) {
			all[a].unfit = r.why
		}
		return nil
	}); err != nil {
		return nil, err
	}
	for a, use := range d.measure(ctx) {
		all[a].before = use
	}
	if err := d.underTraffic(ctx, all, func(traffic context.Context) error { return d.doEvent(ctx, traffic, all) }); err != nil {
		return nil, err
	}
	d.awaitIdle(ctx, all)
	d.writeAfterHits(ctx)
	for _, a := range d.actors {
		a.mu.Lock()
		all[a].tallies, all[a].stale, all[a].misreport = a.tallies, a.stale, a.misreport
		all[a].Findings = a.losses
		all[a].Dials = int(a.tap.dials.Load())
		all[a].atReplica = a.atReplica
		a.mu.Unlock()
		a.spawn(ctx, a.close)
	}
	d.awaitCalls(ctx, all)
	d.awaitClosed(ctx, all)
	results := lists.Map(d.actors, func(a *actor) *outcome { return all[a] })
	judgeDrill(results, d.event, d.untimed)
	if share := 100 * d.stalls.total() / time.Since(began); share > starved {
		for _, o := range results {
			for i, f := range o.Findings {
				o.Findings[i].Detail = fmt.Sprintf("(the drill waited for a processor %d%% of the time: lower -parallel) %s", share, f.Detail)
			}
		}
	}
	return results, ctx.Err()
}

// underTraffic runs the outsider and the peers around do. Then it ends the traffic, and waits for the calls that are under way.
func (d *drill) underTraffic(ctx context.Context, all outcomes, do func(traffic context.Context) error) error {
	traffic, stop := context.WithCancel(ctx)
	written := make(chan error)
	go func() { written <- d.outsider.run(traffic) }()
	d.startPeers(traffic)
	err := do(traffic)
	stop()
	d.stopPeers()
	if err = errors.Join(err, <-written); err != nil {
		return err
	}
	d.awaitCalls(ctx, all)
	return ctx.Err()
}

// awaitCalls waits for the calls that are under way, and notes the actors whose calls hang.
func (d *drill) awaitCalls(ctx context.Context, all outcomes) {
	isBusy := func(a *actor) bool { return a.busy.Load() > 0 }
	d.await(ctx, rig.Patience, readPace, func() bool { return !slices.ContainsFunc(d.actors, isBusy) })
	for a, o := range all {
		o.hangs = o.hangs || isBusy(a)
	}
}

// doEvent does the event, and waits until the clients work again.
func (d *drill) doEvent(ctx, traffic context.Context, all outcomes) error {
	for _, a := range d.inPhase(steady, closing, hitsOnly) {
		a.mu.Lock()
		a.tallies = [callKinds]callTally{}
		a.mu.Unlock()
		a.tap.dials.Store(0)
		a.onlyHits.Store(a.phase == hitsOnly)
		a.resume(traffic)
	}
	d.strike = sync.OnceFunc(func() {
		d.underWay.Store(true)
		for _, a := range d.inPhase(starting) {
			a.spawn(traffic, a.start)
		}
		for _, a := range d.inPhase(closing) {
			a.spawn(ctx, func(ctx context.Context) {
				time.Sleep(closeDelay)
				a.close(ctx)
			})
		}
	})
	time.Sleep(time.Second)
	if err := d.event.do(ctx, d); err != nil {
		return err
	}
	if !d.underWay.Swap(false) {
		return errors.New("drills: the event never met the clients that start and close")
	}
	if d.untimed || d.event.topology != "" && d.event.topology != single {
		d.startPeers(traffic) // the servers may have changed, and only what is heard from now on counts
	}
	var fit []*actor
	for _, a := range d.inPhase(steady, starting, hitsOnly) {
		if unfit := of(slices.Collect(maps.Values(all)), a.client.name, steady)[0].unfit; unfit != "" {
			all[a].recovery.why = unfit
		} else {
			fit = append(fit, a)
		}
	}
	for a, r := range d.awaitWorking(ctx, fit) {
		all[a].recovery = r
	}
	return nil
}

// A recovery says when a client began to work fully.
type recovery struct {
	after   time.Duration
	stalled time.Duration // of that time
	last    string        // what was wrong until then
	why     string        // set if it never did
}

// awaitWorking waits until each actor has worked fully for a while.
func (d *drill) awaitWorking(ctx context.Context, actors []*actor) map[*actor]recovery {
	began, stalled := time.Now(), d.stalls.total()
	for _, a := range actors {
		a.mu.Lock()
		a.streak = streak{since: began, broken: a.streak.broken}
		a.mu.Unlock()
	}
	recovered := map[*actor]recovery{}
	d.await(ctx, workLimit, readPace, func() bool {
		for _, a := range actors {
			if _, done := recovered[a]; done {
				continue
			}
			if s, ok := a.working(); ok {
				recovered[a] = recovery{after: s.since.Sub(began), stalled: d.stalls.total() - stalled, last: s.broken}
			}
		}
		return len(recovered) == len(actors)
	})
	for _, a := range actors {
		if _, done := recovered[a]; !done {
			s, _ := a.working()
			recovered[a] = recovery{after: time.Since(began), why: cmp.Or(s.broken, "its calls do not return")}
		}
	}
	return recovered
}

// hold keeps what an event has done in force, and lets clients start and close meanwhile.
func (d *drill) hold(ctx context.Context, length time.Duration) {
	d.strike()
	_ = background.Pause(ctx, length)
}

// A stallMeter adds up how long the process was kept from running. Verdicts about time leave that out.
type stallMeter struct {
	mu      sync.Mutex
	stalled time.Duration
	woke    time.Time
}

const (
	stallPace = 25 * time.Millisecond
	starved   = 25 // percent of a drill; with more stalls the clients' own timeouts expire
)

func (m *stallMeter) run(ctx context.Context) {
	for ok := true; ok; ok = background.Pause(ctx, stallPace) == nil {
		m.mu.Lock()
		m.stalled, m.woke = m.totalLocked(), time.Now()
		m.mu.Unlock()
	}
}

func (m *stallMeter) total() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.totalLocked()
}

func (m *stallMeter) totalLocked() time.Duration {
	if m.woke.IsZero() {
		return 0
	}
	return m.stalled + max(0, time.Since(m.woke)-stallPace-5*time.Millisecond)
}
