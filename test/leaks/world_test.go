package leaks

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const (
	prefix      = "app:"
	itemsPrefix = prefix + "items:"
	probeTopic  = "probe" // its state shows whether the first bus is connected

	roundTrip = time.Millisecond
	queryTime = 150*time.Millisecond + 123*time.Microsecond // no multiple of the gap between calls
)

var quiet = slog.New(slog.DiscardHandler)

type (
	config = nearcache.Config[string]
	cache  = nearcache.Cache[string]
)

// A world is a Redis, a broker and a database in virtual time. It counts what happens to them.
type world struct {
	t      *testing.T
	redis  *Memory
	broker *broadcast.Network

	redisHangs  atomic.Bool
	queryTime   atomic.Int64 // a time.Duration
	queriesFail atomic.Bool

	// The workload's first node and first bus, if it has them.
	node        *nearcache.Client
	nodeOptions nearcache.Options
	bus         *broadcast.Bus

	mu    sync.Mutex
	tally tally

	running context.Context // ends with the run
	stop    context.CancelFunc
	tasks   sync.WaitGroup
}

// A tally counts the events of one period.
type tally struct {
	Succeeded, Failed int // calls

	AnsweredQueries, FailedQueries int
	SlowQueries                    int // counted when they begin

	Commands            int // that name a key, and have reached Redis from the workload's nodes
	Dials, RefusedDials int
	SlowPings           int

	ForeignWrites int // invalidations by another node
	BusOutages    int // disconnects that the first bus has noticed
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, redis: StartMemory(t), broker: broadcast.NewNetwork(broadcast.NetworkOptions{})}
	w.running, w.stop = context.WithCancel(t.Context())
	w.redis.SetLatency(roundTrip / 2)
	w.queryTime.Store(int64(queryTime))
	w.redis.Observe(func(command []string) {
		namesKey := slices.ContainsFunc(command, func(argument string) bool {
			return strings.HasPrefix(argument, prefix) && argument != prefix
		})
		if namesKey {
			w.count(&w.tally.Commands)
		}
	})
	return w
}

// count increments a field of w.tally.
func (w *world) count(counter *int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	*counter++
}

// takeTally returns the events since its last call.
func (w *world) takeTally() (events tally) {
	w.mu.Lock()
	defer w.mu.Unlock()
	events, w.tally = w.tally, tally{}
	return events
}

// every calls do after each pause, until the run ends.
func (w *world) every(pause time.Duration, do func(i int)) {
	w.tasks.Go(func() {
		for i := 0; background.Pause(w.running, pause) == nil; i++ {
			do(i)
		}
	})
}

// heal ends the background tasks and every condition, so that the nodes can close.
func (w *world) heal() {
	w.stop()
	w.tasks.Wait()
	w.redis.Refuse(memory.None)
	if w.redisHangs.Swap(false) {
		w.redis.Cut(memory.All) // those connections have lost data
	}
	w.redis.SetLatency(0)
	w.redis.Server.SetFull(false)
	w.broker.Connect()
	w.queryTime.Store(int64(queryTime))
	w.queriesFail.Store(false)
	time.Sleep(10 * time.Second) // the nodes reconnect, and their last loads end
}

// newBus returns a bus whose queues are full before the first measurement, if they fill at all.
func (w *world) newBus() *broadcast.Bus {
	bus, err := broadcast.New(broadcast.Options{
		Transport: w.broker.Transport(), Logger: quiet, QueueMessages: 64, OutboxMessages: 64,
	})
	Check(w.t, err)
	closeLater(w.t, bus.Close)
	if w.bus == nil {
		w.bus = bus
		Check(w.t, errorOf(bus.Subscribe(w.t.Context(), probeTopic, broadcast.Handler{Message: ignore})))
	}
	return bus
}

func ignore(context.Context, broadcast.Message) error { return nil }

func closeLater(t *testing.T, closeIt func(context.Context) error) {
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), Patience)
		defer cancel()
		Check(t, closeIt(ctx))
	})
}

// complete adds the world's servers to options, and a small L1. The node has no Redis if options has no Prefixes.
func (w *world) complete(options nearcache.Options, dial func() (net.Conn, error)) nearcache.Options {
	options.Logger, options.MaxBytes = quiet, 1<<20
	if options.Prefixes != nil {
		options.Redis = OptionsFor(w.redis).Redis
		options.Redis.RingScaleEachConn = 8
		options.Redis.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
			return dial()
		}
	}
	if options.Prefixes == nil || options.Tracking == nearcache.RequireBus || options.Tracking == nearcache.Degrade {
		options.Bus = w.newBus()
	}
	return options
}

// newNode opens a node of the workload.
func (w *world) newNode(options nearcache.Options) *nearcache.Client {
	node := Open(w.t, w.complete(options, w.dial))
	if w.node == nil {
		w.node, w.nodeOptions = node, options
	}
	return node
}

// newBystander opens a node like the workload's first. No condition disturbs its route to Redis, and its commands do
// not count.
func (w *world) newBystander() *nearcache.Client {
	return Open(w.t, w.complete(w.nodeOptions, w.redis.Server.Dial))
}

// configure completes a Config. Its TTL is short by default, because Redis shares the heap.
func (w *world) configure(name string, c config) config {
	c.Name, c.Prefix, c.Codec = name, prefix+name+":", nearcache.String()
	c.TTL = cmp.Or(c.TTL, 2*time.Second)
	if c.Load == nil && !c.LoadPerCall {
		c.Load, c.LoadMany = w.load, w.loadMany
	}
	return c
}

func (w *world) newCache(node *nearcache.Client, name string, c config) *cache {
	items, err := nearcache.New(node, w.configure(name, c))
	Check(w.t, err)
	return items
}

var errDatabase = errors.New("the database has failed")

func (w *world) query(ctx context.Context) error {
	duration := time.Duration(w.queryTime.Load())
	if duration > queryTime {
		w.count(&w.tally.SlowQueries)
	}
	if err := background.Pause(ctx, duration); err != nil {
		return err
	}
	if w.queriesFail.Load() {
		w.count(&w.tally.FailedQueries)
		return errDatabase
	}
	w.count(&w.tally.AnsweredQueries)
	return nil
}

func newRow() string { return strings.Repeat("r", 500) }

func (w *world) load(ctx context.Context, _ string) (string, error) { return newRow(), w.query(ctx) }

func (w *world) loadMany(ctx context.Context, keys []string) (map[string]string, error) {
	if err := w.query(ctx); err != nil {
		return nil, err
	}
	rows := make(map[string]string)
	for _, key := range keys {
		rows[key] = newRow()
	}
	return rows, nil
}

func (w *world) store(ctx context.Context, _, _ string) error { return w.query(ctx) }
