package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// A world is everything that exists during one run.
type world struct {
	*settings
	*stage
}

// of returns the world with the settings of one cache.
func (w *world) of(cache int) *world { return &world{w.settings.of(cache), w.stage} }

// A stage is the state of a world.
type stage struct {
	*recorder
	redisServer    *memory.Server
	network        *broadcast.Network
	counterNetwork *broadcast.Network // has no faults
	fleet          []*node
	source         source
	user           user
	copies         onlyCopies
	rollout        rollout
	jobTable       jobTable
	losing         atomic.Bool // a loss of writes is under way

	ctx           context.Context // of all calls; it ends after the audit
	callers       sync.WaitGroup
	activeCallers atomic.Int64
	events        sync.WaitGroup
	lateCaches    sync.WaitGroup // they end with ctx
}

// patience is how long calls may take to return, and nodes to recover, after the last fault has ended.
const patience = 15 * time.Second

// run executes a scenario in a bubble of its own.
func run(t *testing.T, s scenario) (h *history) {
	leaked := inBubble(t, func(t *testing.T) {
		settings := settingsOf(s.options)
		ctx, cancel := context.WithCancel(t.Context())
		w := &world{settings, &stage{
			recorder: newRecorder(settings), ctx: ctx,
			redisServer: memory.New(), network: broadcast.NewNetwork(broadcast.NetworkOptions{}), counterNetwork: broadcast.NewNetwork(broadcast.NetworkOptions{}),
			source: source{rows: map[item]row{}, replaced: map[item]replacement{}, lastVersion: initialVersion},
		}}
		h = w.h
		if w.open() {
			w.play(s.steps)
			w.settle()
			w.audit()
			synctest.Wait()
			h.stats = lists.Map(w.fleet, func(n *node) nearcache.Stats { return n.client.Stats() })
		}
		w.record(func(now moment) { h.end = now })
		cancel()
		w.close()
	})
	if leaked {
		h.leaks = append(h.leaks, "goroutines remain after Close")
	}
	return h
}

// inBubble is synctest.Test that reports leaked goroutines instead of panicking.
func inBubble(t *testing.T, f func(*testing.T)) (leaked bool) {
	defer func() {
		if failure := recover(); failure != nil {
			if leaked = strings.Contains(fmt.Sprint(failure), "blocked goroutines remain"); !leaked {
				panic(failure)
			}
		}
	}()
	virtualtime.Test(t, f)
	return false
}

// open starts the nodes, and reports whether all became ready.
func (w *world) open() bool {
	w.plantBystanders()
	w.redisServer.Disable(w.disabled...)
	if w.losesWrites {
		w.redisServer.StartBacklog()
		if err := w.plantOnlyCopies(); err != nil {
			w.refused(err)
			return false
		}
	}
	if err := errors.Join(w.runJob(), w.openRollout()); err != nil {
		w.refused(err)
		return false
	}
	for id := range w.nodes {
		if err := w.openNode(id); err != nil {
			w.refused(err)
			return false
		}
	}
	if !await(w.recovered) {
		w.refused(fmt.Errorf("a node does not become ready: %s", w.fleet[0].client.Health().Reason))
		return false
	}
	if w.bus { // the first heartbeat of an older node may show a newcomer a gap, which empties its L1
		time.Sleep(2 * time.Second)
	}
	if !w.sourced() {
		w.write(step{do: set})
		time.Sleep(w.h.margin())
	}
	if w.mirrors {
		w.of(mirrored).write(step{do: set, cache: mirrored})
		for _, n := range w.fleet {
			if err := w.openMirror(n); err != nil {
				w.refused(err)
				return false
			}
		}
	}
	return true
}

func (w *world) refused(err error) {
	w.record(func(moment) { w.h.refusals = append(w.h.refusals, err) })
}

func (w *world) play(steps []step) {
	for _, s := range steps {
		time.Sleep(s.after)
		if s.node != everyNode {
			s.node %= w.nodes
		}
		switch {
		case slices.Contains(readActions, s.do):
			w.startReads(s)
			w.startRollout(s)
		case slices.Contains(writeActions, s.do):
			w.startCaller(func() { w.of(s.cache).write(s) })
			w.startIncrements(s)
			w.startRollout(s)
		default:
			w.events.Go(func() { w.happen(s) })
			w.startLateCaches(s)
		}
		synctest.Wait()
	}
}

func (w *world) startCaller(do func()) {
	w.activeCallers.Add(1)
	w.callers.Go(func() {
		defer w.activeCallers.Add(-1)
		do()
	})
}

// settle waits for the end of the faults and the calls, and until the nodes have delivered their pending invalidations.
func (w *world) settle() {
	w.events.Wait()
	for advances := true; advances && !await(w.idle); {
		w.record(func(now moment) { advances = w.h.serialBatchAdvances(now.at) })
	}
	if !await(w.recovered) {
		w.refused(errors.New("a node does not recover from the faults"))
		return
	}
	w.record(func(now moment) {
		for _, c := range w.h.calls {
			for _, write := range c.writes {
				if write.delivered == never && write.binding != never {
					write.delivered = now
				}
			}
		}
	})
}

// audit reads the hot keys and the derived values that were used, on every node, to see what Redis, L1, mirrors and
// watchers have cached.
func (w *world) audit() {
	used := map[derivation]bool{}
	w.record(func(moment) {
		for i := range w.h.items {
			if i.key < hotKeys {
				used[derivation{Do: getItem, Cache: i.cache, Key: i.key}] = true
			}
		}
		for _, c := range w.h.calls {
			if c.level > 0 && !c.inner {
				used[c.derivation()] = true
			}
		}
	})
	for _, n := range w.fleet {
		for d := range used {
			c := &call{step: d.step(), audit: true}
			c.node, c.bound = n.id, fresh
			w.startCaller(func() { w.read(w.ctx, c) })
		}
		if w.mirrors {
			w.startCaller(func() { w.auditWatcher(n) })
		}
	}
	w.auditOnlyCopies()
	w.auditCarts()
	await(w.idle)
	time.Sleep(refreshDelay)
}

func (w *world) idle() bool { return w.activeCallers.Load() == 0 }

func (w *world) recovered() bool {
	return !slices.ContainsFunc(w.fleet, func(n *node) bool {
		health := n.client.Health()
		m := n.mirror.Load()
		return !health.Ready || health.Undelivered.Keys+health.Undelivered.Prefixes > 0 || m != nil && m.Stats().Err != nil
	})
}

// await polls a condition for as long as patience lasts.
func await(condition func() bool) bool {
	for began := time.Now(); time.Since(began) < patience; time.Sleep(20*ms + time.Since(began)/4) {
		if synctest.Wait(); condition() {
			return true
		}
	}
	return false
}

// close ends everything, and records what is left.
func (w *world) close() {
	w.callers.Wait()
	w.lateCaches.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var leaks []string
	if err := closeAll(ctx, slices.Concat(w.copies.clients, w.rollout.clients)); err != nil {
		leaks = append(leaks, fmt.Sprintf("Close of the clients of the only copies and the rollout: %v", err))
	}
	for _, n := range w.fleet {
		if err := n.close(ctx); err != nil {
			leaks = append(leaks, fmt.Sprintf("Close of node %d: %v", n.id, err))
		}
		if !await(func() bool { return n.route.Open() == 0 }) {
			leaks = append(leaks, fmt.Sprintf("node %d leaves %d connections open", n.id, n.route.Open()))
		}
	}
	scan, _ := w.redisServer.Do("SCAN", "0")
	for _, key := range scan.([]any)[1].([]any) {
		if ttl, _ := w.redisServer.Do("PTTL", key.(string)); ttl == int64(-1) && !isBystander(key.(string)) {
			leaks = append(leaks, fmt.Sprintf("the key %q has no TTL", key))
		}
	}
	harmed := w.harmedBystanders()
	w.redisServer.Close()
	w.record(func(moment) { w.h.leaks, w.h.harmed = leaks, harmed })
}

// contextFor returns the context of a call. It carries the call, so that a loader knows its caller.
func contextFor(parent context.Context, c *call) (context.Context, context.CancelFunc) {
	ctx := context.WithValue(parent, callerKey{}, callSpan{call: c})
	switch {
	case c.deadline == 0:
		return ctx, func() {}
	case c.cancel:
		ctx, cancel := context.WithCancel(ctx)
		timer := time.AfterFunc(c.deadline, cancel)
		return ctx, func() { timer.Stop(); cancel() }
	}
	return context.WithTimeout(ctx, c.deadline)
}

type callerKey struct{}

// A callSpan tells a loader which call has caused it. As a span, it neither splits batches nor prevents rereads.
type callSpan struct {
	trace.Span
	call *call
}

func callerOf(ctx context.Context) *call {
	span, _ := ctx.Value(callerKey{}).(callSpan)
	return span.call
}
