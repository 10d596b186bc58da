package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
)

// This file has the rule of copies. A cache with a loader holds only copies, so what was written there is not old after
// a restart from a snapshot. A cache without one holds the only copy, which survives a restart, a new field and a scope.
//
// With the option "failover" or "rollout", a job writes both kinds before the first step. Each check then opens a
// node of its own, on a route without faults.

const jobPrefix = "job:"

// The keys say how their items were written.
var writtenKeys = []string{"Set", "SetMany", "Update"}

// insertedKey has no row before the first restart.
const insertedKey = "inserted"

type (
	cart     struct{ Item string }
	nextCart struct {
		Item string
		Gift bool
	}
)

// A jobTable is the database behind the job's copies. All its rows have one value, which each restart raises.
type jobTable struct{ version atomic.Int64 }

func (t *jobTable) load(_ context.Context, key string) (int64, error) {
	version := t.version.Load()
	if key == insertedKey && version == 0 {
		return 0, nearcache.ErrNotFound
	}
	return version, nil
}

// A jobCache is a Cache or a Tagged.
type jobCache[V any] interface {
	cachetest.Items[V]
	GetFunc(context.Context, string, func(context.Context, string) (V, error), ...nearcache.ReadOption) (V, error)
	SetMany(context.Context, map[string]V, ...nearcache.WriteOption) error
	Update(context.Context, string, func(V, bool) (V, error), ...nearcache.WriteOption) (V, error)
}

// withJobCache calls use with a cache on a new node. The cache has tags if the scenario's caches have.
func withJobCache[V any](w *world, name string, config nearcache.Config[V], use func(jobCache[V]) error) (err error) {
	client, err := w.openSideClient(jobPrefix)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close(w.ctx)) }()
	config.Prefix, config.TTL = jobPrefix+name+":", 24*time.Hour
	var cache jobCache[V]
	if w.tagged {
		cache, err = nearcache.NewTagged(client, config, func(string) []string { return []string{"job"} })
	} else {
		cache, err = nearcache.New(client, config)
	}
	if err != nil {
		return err
	}
	return use(cache)
}

func (w *world) withRows(use func(jobCache[int64]) error) error {
	return withJobCache(w, "rows", nearcache.Config[int64]{Load: w.jobTable.load, NegativeTTL: 24 * time.Hour}, use)
}

// writeAs writes a value by the call that way names: see writtenKeys.
func writeAs[V any](ctx context.Context, cache jobCache[V], way, key string, value V) (err error) {
	switch way {
	case "Set":
		return cache.Set(ctx, key, value)
	case "SetMany":
		return cache.SetMany(ctx, map[string]V{key: value})
	}
	_, err = cache.Update(ctx, key, func(V, bool) (V, error) { return value, nil })
	return err
}

func writeAllWays[V any](ctx context.Context, cache jobCache[V], value V) (err error) {
	for _, key := range writtenKeys {
		err = errors.Join(err, writeAs(ctx, cache, key, key, value))
	}
	return err
}

func (w *world) hasJob() bool { return w.losesWrites || w.rollsOut }

func (w *world) runJob() error {
	if !w.hasJob() {
		return nil
	}
	rows := w.withRows(func(rows jobCache[int64]) error {
		if _, err := rows.Get(w.ctx, insertedKey); !errors.Is(err, nearcache.ErrNotFound) {
			return fmt.Errorf("the job's missing row: %w", err)
		}
		return writeAllWays(w.ctx, rows, 0)
	})
	carts := withJobCache(w, "carts", nearcache.Config[cart]{}, func(carts jobCache[cart]) error {
		_, err := nearcache.DeferInvalidations(w.ctx, func(ctx context.Context) error {
			return writeAllWays(ctx, carts, cart{"a book"})
		})
		return err
	})
	return errors.Join(rows, carts)
}

// A restoredCopy is a copy that a read has found old after a restart.
type restoredCopy struct {
	key   string
	after *loss
	at    moment
}

// readAfterRestart changes the job's rows, as if the restart had lost their invalidations, and reads their copies.
// Faults of Redis may make those reads fail.
func (w *world) readAfterRestart(l *loss) {
	version := w.jobTable.version.Add(1)
	w.startCaller(func() {
		_ = w.withRows(func(rows jobCache[int64]) error {
			for _, key := range append(slices.Clone(writtenKeys), insertedKey) {
				got, err := rows.Get(w.ctx, key)
				if err == nil && got < version || errors.Is(err, nearcache.ErrNotFound) {
					w.record(func(now moment) { w.h.oldCopies = append(w.h.oldCopies, restoredCopy{key, l, now}) })
				}
			}
			return nil
		})
	})
}

// checkWrittenCopies excuses a restart that no node can see, and a read that overlaps the next loss.
func checkWrittenCopies(h *history) string {
	for _, old := range h.oldCopies {
		if losses := h.lossesBefore(old.at); losses[len(losses)-1] == old.after && h.endsWithSeenRestart(losses) {
			return fmt.Sprintf("at %v, the copy %q is from before the restart", old.at.at, old.key)
		}
	}
	return ""
}

// auditCarts reads the carts as the next release does, whose loader supplies an empty cart.
func (w *world) auditCarts() {
	if !w.hasJob() {
		return
	}
	empty := func(context.Context, string) (nextCart, error) { return nextCart{}, nil }
	err := withJobCache(w, "carts", nearcache.Config[nextCart]{}, func(carts jobCache[nextCart]) error {
		for _, key := range writtenKeys {
			got, err := carts.GetFunc(w.ctx, key, empty)
			if err != nil {
				return err
			}
			if got.Item == "" {
				w.record(func(moment) { w.h.lostCarts = append(w.h.lostCarts, key) })
			}
		}
		return nil
	})
	if err != nil {
		w.refused(err)
	}
}

// checkCarts excuses only FLUSHALL. The carts are older than every loss.
func checkCarts(h *history) string {
	if len(h.lostCarts) == 0 || h.flushesRedis() {
		return ""
	}
	return "the carts from " + strings.Join(h.lostCarts, ", ") + " are empty"
}
