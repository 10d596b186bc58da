// This file has a fleet that replaces its nodes one by one under traffic, in virtual time.
package main

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestMain(m *testing.M) { Main(m) }

const (
	fleetSize    = 3
	tick         = 500 * time.Millisecond // between two rounds of requests
	overlap      = 4 * time.Second        // for which a new node runs beside the node that it replaces
	maxStaleness = time.Second            // the default
)

func must[V any](value V, err error) V {
	if err != nil {
		panic(err)
	}
	return value
}

// A node is one process of a service.
type node struct {
	read, write func()
	stop        func()
}

// A release starts a node.
type release func() node

type fleet struct {
	nodes  []node
	rounds int
}

func startFleet(first release) *fleet {
	f := new(fleet)
	for range fleetSize {
		f.nodes = append(f.nodes, first())
	}
	f.serve(overlap)
	return f
}

// serve sends rounds of requests. In each round, one node writes while all nodes read.
func (f *fleet) serve(duration time.Duration) {
	for range duration / tick {
		var requests sync.WaitGroup
		requests.Go(f.nodes[f.rounds%len(f.nodes)].write)
		for _, n := range f.nodes {
			requests.Go(n.read)
		}
		requests.Wait()
		f.rounds++
		time.Sleep(tick)
	}
}

// deploy replaces all nodes with those of each release in turn.
func (f *fleet) deploy(releases ...release) {
	for _, next := range releases {
		for range fleetSize {
			f.nodes = append(f.nodes, next())
			f.serve(overlap)
			f.nodes[0].stop()
			f.nodes = f.nodes[1:]
		}
		f.serve(overlap)
	}
}

// emptyPrefix is a job that empties the caches in Redis.
func emptyPrefix(t *testing.T, redis Redis) {
	job := Open(t, OptionsFor(redis))
	Check(t, job.InvalidatePrefix(t.Context(), Prefix))
	Check(t, job.WaitPending(t.Context()))
	CloseNode(t, job)
}

// A Secret is a row. Each write revokes one serial number, and issues the next.
type Secret struct {
	Text   string
	Serial int
}

const (
	secretText = "a signing key"
	quietKey   = "quiet" // the traffic reads this row, but never writes it
)

// The number of busy rows shares no factor with the number of nodes, so every node gets to write every row.
var (
	busyKeys = Numbered("busy", 7)
	allKeys  = append(slices.Clone(busyKeys), quietKey)
)

// A database holds the secrets, and judges what the nodes read.
type database struct {
	t *testing.T

	mu        sync.Mutex
	revoked   map[string][]time.Time // for each row, when each serial number was revoked
	writes    int
	loads     int
	reads     int
	staleness time.Duration // the worst of all reads
}

func newDatabase(t *testing.T) *database {
	return &database{t: t, revoked: make(map[string][]time.Time)}
}

func (d *database) config() nearcache.Config[Secret] {
	return nearcache.Config[Secret]{
		Name: "secrets", Prefix: Prefix, TTL: time.Hour, Load: d.load, Version: nearcache.VersionOf[Secret](),
	}
}

func (d *database) load(_ context.Context, key string) (Secret, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.loads++
	return Secret{Text: secretText, Serial: len(d.revoked[key])}, nil
}

func (d *database) revoke(key string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.revoked[key] = append(d.revoked[key], time.Now())
	d.writes++
}

// write changes the next busy row, and invalidates it in some caches as the guide's transaction does.
func (d *database) write(caches ...*nearcache.Cache[Secret]) {
	key := busyKeys[d.writes%len(busyKeys)] // only one write runs at a time
	_, err := nearcache.DeferInvalidations(d.t.Context(), func(ctx context.Context) error {
		for _, cache := range caches {
			if err := cache.Invalidate(ctx, key); err != nil {
				return err
			}
		}
		d.revoke(key)
		return nil
	})
	if err != nil {
		d.t.Error(err)
	}
}

// read reads every row through a cache.
func (d *database) read(cache *nearcache.Cache[Secret]) {
	for _, key := range allKeys {
		began := time.Now()
		secret, err := cache.Get(d.t.Context(), key)
		if err != nil || secret.Text != secretText {
			d.t.Errorf("%s reads as %v, %v", key, secret, err)
			continue
		}
		d.record(key, secret, began)
	}
}

func (d *database) record(key string, secret Secret, began time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reads++
	if revoked := d.revoked[key]; secret.Serial < len(revoked) {
		d.staleness = max(d.staleness, began.Sub(revoked[secret.Serial]))
	}
}

// wantStale checks whether any read has exceeded MaxStaleness.
func (d *database) wantStale(want bool) {
	d.t.Helper()
	d.t.Logf("%d reads, %d writes, %d loads, worst staleness %v", d.reads, d.writes, d.loads, d.staleness)
	if got := d.staleness > maxStaleness; got != want {
		d.t.Errorf("a read has exceeded MaxStaleness: %v, want %v", got, want)
	}
}

// storedSecrets returns what Redis holds for the rows.
func storedSecrets(t *testing.T, redis Redis) (values []string) {
	for _, key := range allKeys {
		if value, ok := Stored(t, redis, Prefix+key); ok {
			values = append(values, value)
		}
	}
	return values
}
