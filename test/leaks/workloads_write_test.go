package leaks

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
	"github.com/go-nearcache/nearcache/source"
)

var writeWorkloads = []workload{
	writing("Delete", deletions),
	writing("Update", updates),
	writing("Store", writesThrough),
	writing("Store_Update", updatesThrough).within(2 * hasty),
	writing("tags", taggedBatches),
	writing("Fence", fences).using(redis | broker | items).within(hasty),
	writing("relay", relayedChanges),
	writing("mirror", mirrors(0)).using(redis | tracking | items),
	writing("mirror_StaleLimit", mirrors(time.Hour)).using(redis | tracking | items),
	writing("deferred", deferredInvalidations),
}

// writing returns a workload that fails without any of its servers.
func writing(name string, prepare func(*world) call) workload {
	return workload{name: name, uses: trackedCache, needs: redis | tracking | broker | database, prepare: prepare}
}

func deletions(w *world) call {
	c := w.newCache(w.newNode(onRedis), "items", config{})
	return func(ctx context.Context, i int) error {
		return errors.Join(c.Delete(ctx, hotKey(i)), readHotKey(ctx, c, i))
	}
}

// deferredInvalidations runs transactions that read a changed and an unchanged item. Every fourth one rolls back.
func deferredInvalidations(w *world) call {
	c := w.newCache(w.newNode(onRedis), "items", config{})
	errRollback := errors.New("rollback")
	return func(ctx context.Context, i int) (err error) {
		_, _ = nearcache.DeferInvalidations(ctx, func(ctx context.Context) error {
			err = errors.Join(c.Invalidate(ctx, hotKey(i)), readHotKey(ctx, c, i), readHotKey(ctx, c, i+1))
			if i%4 == 0 {
				return errRollback
			}
			return err
		})
		return err
	}
}

func update(ctx context.Context, c *cache, key string) error {
	return errorOf(c.Update(ctx, key, func(string, bool) (string, error) { return newRow(), nil }))
}

func updates(w *world) call {
	c := w.newCache(w.newNode(onRedis), "items", config{})
	return func(ctx context.Context, i int) error {
		if i%3 == 0 {
			return readHotKeys(ctx, c, i)
		}
		return update(ctx, c, hotKey(i))
	}
}

func writesThrough(w *world) call {
	c := w.newCache(w.newNode(onRedis), "items", config{Store: w.store})
	return func(ctx context.Context, i int) error {
		key := hotKeys(i)[0]
		return errors.Join(c.Set(ctx, key, newRow()), errorOf(c.Get(ctx, key)))
	}
}

// updatesThrough updates one key faster than its lock allows, and other keys now and then.
func updatesThrough(w *world) call {
	c := w.newCache(w.newNode(onRedis), "items", config{Store: w.store})
	return func(ctx context.Context, i int) error {
		if i%2 == 0 {
			return update(ctx, c, "contended")
		}
		return update(ctx, c, hotKeys(i)[0])
	}
}

func groupOf(key string) []string { return []string{"group" + key[len(key)-1:]} }

func taggedBatches(w *world) call {
	c, err := nearcache.NewTagged(w.newNode(onRedis), w.configure("items", config{}), groupOf)
	Check(w.t, err)
	return func(ctx context.Context, i int) error {
		err := errorOf(c.GetMany(ctx, hotKeys(i)))
		if i%4 == 0 {
			err = errors.Join(err, c.InvalidateTag(ctx, "group"+strconv.Itoa(i/4%10)))
		}
		return err
	}
}

// fences makes all calls at once that wait for invalidations, on a node with a bus and on one with tracking.
func fences(w *world) call {
	node, tracked := w.newNode(withTracking(nearcache.RequireBus)), w.newNode(onRedis)
	c := w.newCache(node, "items", config{})
	return func(ctx context.Context, i int) error {
		var results [4]error
		var calls sync.WaitGroup
		calls.Go(func() { results[0] = c.Set(ctx, hotKey(i), newRow()) })
		calls.Go(func() { results[1] = node.WaitPending(ctx) })
		calls.Go(func() { results[2] = node.Fence(ctx) })
		calls.Go(func() { results[3] = tracked.Fence(ctx) })
		calls.Wait()
		return errors.Join(results[:]...)
	}
}

// mirrors writes keys that expire, and reads them in every way. One Watch lasts, and each call begins another.
func mirrors(staleLimit time.Duration) func(*world) call {
	return func(w *world) call {
		node := w.newNode(onRedis)
		writer, err := node.Rueidis()
		Check(w.t, err)
		m, err := mirror.New(w.running, node, mirror.Config[string]{
			Name: "items", Prefix: itemsPrefix, Codec: nearcache.String(), StaleLimit: staleLimit,
		})
		Check(w.t, err)
		watch := func(ctx context.Context) {
			for range m.Watch(ctx) { //nolint:errcheck // the loop only keeps the watch busy
			}
		}
		w.tasks.Go(func() { watch(w.running) })
		return func(ctx context.Context, i int) error {
			key := strconv.Itoa(i)
			set := writer.B().Set().Key(itemsPrefix + key).Value(newRow()).Px(2 * time.Second).Build()
			err := errors.Join(writer.Do(ctx, set).Error(), errorOf(m.Get(ctx, key, fresh)), errorOf(m.Len(ctx)))
			for _, itemErr := range m.All(ctx) {
				err = errors.Join(err, itemErr)
			}
			ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			watch(ctx)
			return err
		}
	}
}

// relayedChanges commits changes of hot items, and reads those items. A call fails if the relay delivers nothing
// meanwhile. TestPostgresRelayStaysLevel has the relay on PostgreSQL.
func relayedChanges(w *world) call {
	node := w.newNode(onRedis)
	c := w.newCache(node, "items", config{})
	table := &outbox{changes: make(map[source.Change]bool), committed: background.NewSignal()}
	relay, err := source.Start(table, node, source.Options{Logger: quiet})
	Check(w.t, err)
	closeLater(w.t, relay.Close)
	return func(ctx context.Context, i int) error {
		before := relay.Stats().Delivered
		if i%20 == 0 {
			table.commit(source.Change{Key: itemsPrefix, Prefix: true})
		}
		table.commit(source.Change{Key: itemsPrefix + hotKeys(i)[0]})
		err := readHotKeys(ctx, c, i)
		for relay.Stats().Delivered == before {
			if err := background.Pause(ctx, 100*time.Millisecond); err != nil {
				return err
			}
		}
		return err
	}
}

// An outbox is a source.Outbox in memory. It holds equal changes once, because it shares the heap.
type outbox struct {
	mu        sync.Mutex
	changes   map[source.Change]bool
	committed background.Signal
}

func (o *outbox) commit(changes ...source.Change) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, change := range changes {
		o.changes[change] = true
		o.committed.Give()
	}
}

func (o *outbox) Take(
	ctx context.Context, _ int, deliver func(context.Context, []source.Change) []source.Change,
) (taken, delivered int, err error) {
	o.mu.Lock()
	changes := slices.Collect(maps.Keys(o.changes))
	clear(o.changes)
	o.mu.Unlock()
	undelivered := deliver(ctx, changes)
	o.commit(undelivered...)
	return len(changes), len(changes) - len(undelivered), nil
}

func (o *outbox) Wait(ctx context.Context) error {
	_ = background.Wait(ctx, o.committed) // the relay ends ctx when it is time to poll
	return nil
}
