// Package primary_test checks loaders that choose between a database's primary and its lagging replica.
package primary_test

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestMain(m *testing.M) { Main(m) }

const (
	ms = time.Millisecond

	lag       = 5 * time.Second // Config.SourceLag
	delay     = lag - 100*ms    // of the replica
	queryTime = ms

	key, otherKey = "acme/1", "acme/2" // in a tagged cache, both have the tag "tenant:acme"
)

type (
	config = nearcache.Config[string]
	cache  = *nearcache.Cache[string]
)

// A fleet has a Redis, a broker and a database. Every row begins as "old".
type fleet struct {
	*testing.T
	server   *Memory
	network  *broadcast.Network
	busHangs atomic.Bool // no fence ends, so no node can tell whether it has got all messages

	onPrimary, onReplica atomic.Int64 // queries

	mu      sync.Mutex
	commits map[string][]commit
}

type commit struct {
	row string
	at  time.Time
}

func newFleet(t *testing.T) *fleet {
	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	return &fleet{T: t, server: StartMemory(t), network: network, commits: make(map[string][]commit)}
}

// run runs a subtest in virtual time.
func run(t *testing.T, name string, test func(f *fleet)) {
	RunVirtual(t, name, func(t *testing.T) { test(newFleet(t)) })
}

func (f *fleet) commit(key, row string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.commits[key] = append(f.commits[key], commit{row, time.Now()})
}

func (f *fleet) query(primary bool, keys ...string) map[string]string {
	defer time.Sleep(queryTime)
	if primary {
		f.onPrimary.Add(1)
	} else {
		f.onReplica.Add(1)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	rows := make(map[string]string)
	for _, key := range keys {
		rows[key] = "old"
		for _, c := range f.commits[key] {
			if primary || time.Since(c.at) >= delay {
				rows[key] = c.row
			}
		}
	}
	return rows
}

func (f *fleet) load(ctx context.Context, key string) (string, error) {
	return f.query(nearcache.NeedsPrimary(ctx), key)[key], nil
}

func (f *fleet) loadMany(ctx context.Context, keys []string) (map[string]string, error) {
	return f.query(nearcache.NeedsPrimary(ctx), keys...), nil
}

func (f *fleet) loadUnasked(_ context.Context, key string) (string, error) {
	return f.query(false, key)[key], nil
}

func (f *fleet) config() config { return config{SourceLag: lag, TTL: time.Hour, Load: f.load} }

// wantQueries checks the queries since its last call.
func (f *fleet) wantQueries(onPrimary, onReplica int64) {
	f.Helper()
	if p, r := f.onPrimary.Swap(0), f.onReplica.Swap(0); p != onPrimary || r != onReplica {
		f.Errorf("the primary got %d queries and the replica %d; want %d and %d", p, r, onPrimary, onReplica)
	}
}

type invalidator interface {
	Invalidate(ctx context.Context, keys ...string) error
}

// write commits a row under key, and invalidates it.
func (f *fleet) write(c invalidator, row string) {
	f.commit(key, row)
	Check(f, c.Invalidate(f.Context(), key))
}

// A mode sets how a node learns of writes.
type mode func(*fleet, *nearcache.Options)

func tracking(*fleet, *nearcache.Options) {}

func requireBus(f *fleet, o *nearcache.Options) { o.Bus, o.Tracking = f.bus(), nearcache.RequireBus }

func onlyBus(f *fleet, o *nearcache.Options) { *o = nearcache.Options{Bus: f.bus()} }

func onlyRequiredBus(f *fleet, o *nearcache.Options) {
	*o = nearcache.Options{Bus: f.bus(), Tracking: nearcache.RequireBus}
}

type transport struct {
	broadcast.Fencer
	hangs *atomic.Bool
}

func (t transport) Fence(ctx context.Context, topic string) error {
	if t.hangs.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	return t.Fencer.Fence(ctx, topic)
}

func (f *fleet) bus() *broadcast.Bus {
	bus, err := broadcast.New(broadcast.Options{
		Transport: transport{f.network.Transport().(broadcast.Fencer), &f.busHangs},
		Logger:    slog.New(slog.NewTextHandler(f.Output(), nil)),
	})
	Check(f, err)
	f.Cleanup(func() { Check(f, bus.Close(context.Background())) })
	return bus
}

// client opens a node whose Redis is 1 ms away, and returns its route to Redis.
func (f *fleet) client(m mode) (*nearcache.Client, *memory.Route) {
	route := f.server.Server.NewRoute()
	route.SetLatency(ms / 2)
	options := OptionsFor(f.server)
	options.Redis = route.Option()
	m(f, &options)
	return Open(f.T, options), route
}

func (f *fleet) node(m mode, c config) cache {
	client, _ := f.client(m)
	return NewCache(f, client, c)
}

// pair returns two nodes that have run for longer than the lag.
func (f *fleet) pair(m mode, c config) (writer, reader cache) {
	defer Acquaint(f.T)
	return f.node(m, c), f.node(m, c)
}
