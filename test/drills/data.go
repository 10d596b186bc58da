package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// The keys of a drill, by number. Each exists twice: under storedPrefix, and in the source behind loadedPrefix. The oracle numbers the
// latter from drillKeys on.
const (
	hotKeys   = 6 // from 0: the outsider rewrites each about once a second
	stillKeys = 4 // next: they never change, so L1 must answer them
	absentKey = hotKeys + stillKeys
	drillKeys = absentKey + 1

	// From here on, the oracle numbers the stored keys again, for clients with RequireBus. As with a source, a write counts once it is announced.
	announcedKeys = 2 * drillKeys

	burstCalls = 100 // each call of a burst reads burstKeys further keys, which the oracle does not know
	burstKeys  = 20

	storedPrefix = "drill:stored:"
	loadedPrefix = "drill:loaded:"
)

type item = rig.Item

func numbers(first, count int) []int {
	all := make([]int, count)
	for i := range all {
		all[i] = first + i
	}
	return all
}

func (s settings) keyName(key int) string   { return fmt.Sprintf(s.KeyForm, key) }
func (s settings) storedKey(key int) string { return storedPrefix + s.keyName(key) }

// An outsider is the program that writes what all clients of a drill read. It always uses the true primary.
type outsider struct {
	site   *site
	oracle *oracle.Oracle
	source [drillKeys]atomic.Uint64 // the versions behind the loaders

	gate    sync.Mutex              // held around each write
	clients []redis.UniversalClient // one, except in a ring: each of its servers has every key, so none is lost when the ring changes

	announces bool           // a client has RequireBus
	bus       *broadcast.Bus // nil until it is needed
}

// connect replaces the clients. The caller holds the gate, or nobody writes yet.
func (w *outsider) connect(ctx context.Context) error {
	w.close()
	primary, err := w.site.primary(ctx)
	if err != nil {
		return err
	}
	o := &redis.UniversalOptions{Username: redistest.AdminUser, Password: redistest.AdminPassword, ReadTimeout: rig.Patience, MaxRetries: -1}
	servers := []*redistest.Server{primary}
	switch w.site.topology {
	case clustered:
		o.Addrs = w.site.addresses()
		cluster := o.Cluster()
		cluster.ClusterStateReloadInterval = time.Second
		w.clients = append(w.clients, redis.NewClusterClient(cluster))
		return nil
	case ringed:
		servers = w.site.started
	}
	for _, server := range servers {
		o.Addrs = []string{server.Addr()}
		w.clients = append(w.clients, redis.NewClient(o.Simple()))
	}
	return nil
}

func (w *outsider) close() {
	for _, client := range w.clients {
		_ = client.Close() // a killed server leaves nothing to close
	}
	w.clients = nil
	ctx, cancel := context.WithTimeout(context.Background(), closeDeadline)
	defer cancel()
	if w.bus != nil {
		_ = w.bus.Close(ctx)
	}
	w.bus = nil
}

// announce tells the clients with RequireBus of a write, as another program must.
func (w *outsider) announce(ctx context.Context, key int) (err error) {
	if w.bus == nil {
		if w.bus, err = rig.OpenStreams((&tap{site: w.site, unhindered: true, dialTimeout: rig.Patience}).rueidisOption()); err != nil {
			return err
		}
	}
	name := w.site.storedKey(key)
	return w.bus.Publish(ctx, broadcast.Message{
		Topic: nearcache.BusTopic, Type: "keys", Version: 1,
		Headers: map[string]string{"nearcache-redis": "yes"},
		Payload: append(binary.AppendUvarint(nil, uint64(len(name))), name...),
	})
}

// stock writes every key that exists.
func (w *outsider) stock(ctx context.Context) error {
	return errors.Join(lists.Map(numbers(0, absentKey), func(key int) error { return w.write(ctx, key) })...)
}

// stockBurst writes the keys of a burst, 3 KB each.
func (w *outsider) stockBurst(ctx context.Context) error {
	_, err := w.clients[0].Pipelined(ctx, func(p redis.Pipeliner) error {
		for _, key := range numbers(drillKeys, burstCalls*burstKeys) {
			p.Set(ctx, w.site.storedKey(key), string(rig.Encode(key, 1))+strings.Repeat(".", 3<<10), 0)
		}
		return nil
	})
	return err
}

// run rewrites the hot keys in turn until ctx ends.
func (w *outsider) run(ctx context.Context) error {
	for turn := 0; background.Pause(ctx, time.Second/hotKeys) == nil; turn++ {
		if err := w.write(ctx, turn%hotKeys); err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// write changes a key in Redis and in the source. It tries until Redis acknowledges, so no write stays unknown.
func (w *outsider) write(ctx context.Context, key int) error {
	w.gate.Lock()
	defer w.gate.Unlock()
	if !w.announces {
		return w.change(ctx, key)
	}
	write, ok := w.oracle.Begin(oracle.Outside, announcedKeys+key, oracle.Change{}) // it gets the version of the stored key's write
	if !ok {
		return fmt.Errorf("drills: the oracle takes no write of key %d", announcedKeys+key)
	}
	err := w.change(ctx, key)
	if err == nil {
		err = rig.UntilAcknowledged(ctx, func(ctx context.Context) error { return w.announce(ctx, key) })
	}
	if err != nil {
		write.Unknown()
		return err
	}
	write.Acknowledged()
	return nil
}

func (w *outsider) change(ctx context.Context, key int) error {
	for _, judged := range []int{key, drillKeys + key} {
		write, ok := w.oracle.Begin(oracle.Outside, judged, oracle.Change{})
		if !ok {
			return fmt.Errorf("drills: the oracle takes no write of key %d", judged)
		}
		command := []any{"SET", w.site.storedKey(key), rig.Encode(key, write.Version())}
		if judged != key {
			w.source[key].Store(write.Version())
			command = []any{"DEL", loadedPrefix + w.site.keyName(key)}
		}
		for _, client := range w.clients {
			if err := rig.UntilAcknowledged(ctx, func(ctx context.Context) error { return client.Do(ctx, command...).Err() }); err != nil {
				write.Unknown()
				return fmt.Errorf("drills: the outsider cannot write: %w", err)
			}
		}
		write.Acknowledged()
	}
	return nil
}

// losslessly replaces a primary while the outsider pauses and the replica has all that it wrote. The clients of the drill do not pause.
func (w *outsider) losslessly(ctx context.Context, replace func(old *redistest.Server) error) error {
	return w.pausing(ctx, func(old *redistest.Server) error {
		if err := rig.AwaitReplicated(ctx, old); err != nil {
			return err
		}
		return replace(old)
	})
}

// pausing replaces a primary while the outsider pauses.
func (w *outsider) pausing(ctx context.Context, replace func(old *redistest.Server) error) error {
	w.gate.Lock()
	defer w.gate.Unlock()
	old, err := w.site.primary(ctx)
	if err != nil {
		return err
	}
	if err := replace(old); err != nil {
		return err
	}
	return w.connect(ctx)
}
