package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/compat/pipe"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
)

const (
	each         = 64 // keys of each cache
	maxStaleness = time.Second
	reachLimit   = 30 * time.Second // for the last announcements on a bus; no item expires meanwhile
)

// The oracle judges the caches on Redis, whose keys follow each other; the source judges those on a bus, which promise no bound.
var (
	onRedis = []string{pipe.Plain, pipe.Loaded, pipe.Tagged}
	onBus   = []string{pipe.PubSub, pipe.Streams}
)

// A fleet is nodes of both kinds that run side by side.
type fleet struct {
	redis   rueidis.Client
	members []*member
	oracle  *oracle.Oracle
	source  *oracle.Source
	version atomic.Uint64

	reads, writes, failed atomic.Uint64
}

func together(ctx context.Context, server *redistest.Server, following pipe.Setup, programs map[string]string, duration time.Duration) (err error) {
	f := &fleet{}
	var shown atomic.Uint64
	onViolation := func(v oracle.Violation) {
		if shown.Add(1) <= 5 {
			fmt.Println(v)
		}
	}
	if f.redis, err = rueidis.NewClient(server.AdminOption()); err != nil {
		return err
	}
	defer f.redis.Close()
	direct := pipe.Setup{Redis: following.Redis}
	byKey := pipe.Setup{Redis: following.Redis, Tracking: int(nearcache.RequireKeyTracking)}
	for i, node := range []struct {
		name  string
		setup pipe.Setup
	}{{"released", direct}, {"current", direct}, {"current", byKey}, {"released", following}, {"current", following}} {
		m, err := startMember(ctx, node.name, programs[node.name], i, node.setup)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, m.close()) }()
		f.members = append(f.members, m)
	}
	for _, m := range f.members[3:] {
		if err := m.awaitFollowing(ctx); err != nil {
			return err
		}
	}
	f.oracle = oracle.New(oracle.Options{
		Keys: len(onRedis) * each, Nodes: len(f.members), OnViolation: onViolation,
		Sourced: func(key int) bool { return onRedis[key/each] != pipe.Plain },
	})
	f.source = oracle.NewSource(len(onBus)*each, onViolation)

	running, stop := context.WithTimeout(ctx, duration)
	defer stop()
	var all sync.WaitGroup
	repeat := func(do func(*rand.Rand) error) {
		all.Go(func() {
			rng := rand.New(rand.NewPCG(rand.Uint64(), 0))
			for running.Err() == nil {
				if err := do(rng); err != nil {
					f.failed.Add(1)
				}
				time.Sleep(rand.N(2 * time.Millisecond))
			}
		})
	}
	for _, m := range f.members {
		usual, fresh := f.oracle.Reader(m.id, oracle.Default, maxStaleness), f.oracle.Reader(m.id, oracle.Fresh, 0)
		repeat(func(rng *rand.Rand) error { return f.read(ctx, m, pipe.Get, usual, rng.IntN(len(onRedis)*each)) })
		repeat(func(rng *rand.Rand) error { return f.read(ctx, m, pipe.Fresh, fresh, rng.IntN(each)) }) // of plain keys
		// These keep the caches full. What they return has no bound.
		repeat(func(rng *rand.Rand) error {
			_, err := f.readOnBus(ctx, m, rng.IntN(len(onBus)*each))
			return err
		})
	}
	// One writer for each key, as a database orders the changes of a row.
	const writers = 4
	for w := range writers {
		repeat(func(rng *rand.Rand) error { return f.write(ctx, rng, rng.IntN(len(onRedis)*each/writers)*writers+w) })
		repeat(func(rng *rand.Rand) error { return f.writeOnBus(ctx, rng, rng.IntN(len(onBus)*each/writers)*writers+w) })
	}
	all.Wait()
	if err := f.compare(ctx); err != nil {
		return err
	}
	return f.result(duration)
}

func place(caches []string, key int) (cache, name string) {
	return caches[key/each], strconv.Itoa(key) + "0"
}

func (f *fleet) read(ctx context.Context, m *member, op string, r *oracle.Reader, key int) error {
	cache, name := place(onRedis, key)
	began := oracle.Now()
	reply, err := m.do(ctx, op, cache, name, "")
	ended := oracle.Now()
	if err != nil {
		return err
	}
	f.reads.Add(1)
	if reply.Absent {
		r.Missing(key, began, ended)
	} else {
		r.Value(key, versionOf(reply.Value, name), began, ended, oracle.Unknown)
	}
	return nil
}

// versionOf returns the version in a value, or 0, which no write has, if the value is not one of the key.
func versionOf(value, name string) uint64 {
	key, version, _ := strings.Cut(value, " ")
	n, err := strconv.ParseUint(version, 10, 64)
	if err != nil || key != name {
		return 0
	}
	return n
}

// write changes a key through a node, or an item in the source and then tells a node.
func (f *fleet) write(ctx context.Context, rng *rand.Rand, key int) error {
	cache, name := place(onRedis, key)
	m := f.members[rng.IntN(len(f.members))]
	change := oracle.Change{Absent: rng.IntN(8) == 0}
	w, ok := f.oracle.Begin(m.id, key, change)
	if !ok {
		return nil
	}
	value := fmt.Sprint(name, " ", w.Version())
	var err error
	switch {
	case cache == pipe.Plain && change.Absent:
		_, err = m.do(ctx, pipe.Delete, cache, name, "")
	case cache == pipe.Plain:
		_, err = m.do(ctx, pipe.Set, cache, name, value)
	default:
		op := pipe.Delete
		if cache == pipe.Tagged {
			op = pipe.Invalidate
		}
		if err = f.commit(ctx, cache, name, value, change.Absent); err == nil {
			_, err = m.do(ctx, op, cache, name, "")
		}
	}
	if err != nil {
		w.Unknown()
		return err
	}
	w.Acknowledged()
	f.writes.Add(1)
	return nil
}

func (f *fleet) commit(ctx context.Context, cache, name, value string, absent bool) error {
	key := pipe.SourceKey(cache, name)
	if absent {
		return f.redis.Do(ctx, f.redis.B().Del().Key(key).Build()).Error()
	}
	return f.redis.Do(ctx, f.redis.B().Set().Key(key).Value(value).Build()).Error()
}

func (f *fleet) writeOnBus(ctx context.Context, rng *rand.Rand, item int) error {
	cache, name := place(onBus, item)
	version := f.version.Add(1)
	f.source.Commit(item, version)
	if err := f.commit(ctx, cache, name, fmt.Sprint(name, " ", version), false); err != nil {
		return err
	}
	_, err := f.members[rng.IntN(len(f.members))].do(ctx, pipe.Delete, cache, name, "")
	if err == nil {
		f.writes.Add(1)
	}
	return err
}

func (f *fleet) readOnBus(ctx context.Context, m *member, item int) (uint64, error) {
	cache, name := place(onBus, item)
	reply, err := m.do(ctx, pipe.Get, cache, name, "")
	f.reads.Add(1)
	if err != nil || reply.Absent {
		return 0, err
	}
	return versionOf(reply.Value, name), nil
}

// compare looks at what every node reads once nobody writes. A node that flushed for frames it did not understand would read the right values too.
func (f *fleet) compare(ctx context.Context) error {
	deadline := time.Now().Add(reachLimit)
	for _, m := range f.members {
		for item := range len(onBus) * each {
			version, err := f.readOnBus(ctx, m, item)
			for err == nil && version != f.source.Current(item) && time.Now().Before(deadline) {
				time.Sleep(time.Millisecond)
				version, err = f.readOnBus(ctx, m, item)
			}
			if err != nil {
				return fmt.Errorf("the %s node reads item %d: %w", m.name, item, err)
			}
			f.source.Compare(m.id, item, m.name, version)
		}
		for _, cache := range onBus {
			reply, err := m.do(ctx, pipe.Faults, cache, "", "")
			if err != nil {
				return err
			}
			if reply.Value != "" {
				return fmt.Errorf("the %s node did not get all messages on %s: %s", m.name, cache, reply.Value)
			}
		}
	}
	fmt.Println("bus: all nodes understood all frames on Pub/Sub and Streams")
	return nil
}

func (f *fleet) result(duration time.Duration) error {
	source := f.source.Counts()
	violations := source.Unreached + source.Older
	for _, n := range f.oracle.Counts().Violations {
		violations += n
	}
	fmt.Printf("two released and three current nodes, side by side for %v: %d reads judged, %d writes, %d calls failed, %d violations\n",
		duration, f.reads.Load(), f.writes.Load(), f.failed.Load(), violations)
	if violations > 0 || f.failed.Load() > 0 {
		return errors.New("the release and the working tree do not understand each other")
	}
	return nil
}
