package write_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// These tests cover reads and writes inside DeferInvalidations.

func forPlainAndTagged(t *testing.T, test func(t *testing.T, client *nearcache.Client, isTagged bool)) {
	for _, isTagged := range []bool{false, true} {
		RunVirtual(t, fmt.Sprint("tagged: ", isTagged), func(t *testing.T) {
			test(t, Open(t, OptionsFor(StartRedis(t))), isTagged)
		})
	}
}

func TestOnlyTheScopeReadsItsChanges(t *testing.T) {
	forPlainAndTagged(t, func(t *testing.T, client *nearcache.Client, isTagged bool) {
		db, keys := new(table), []string{"1", "2", "3"}
		cache := openScoped(t, client, isTagged, db.config())
		_, err := cache.GetMany(t.Context(), keys)
		Check(t, err)
		db.rollBack(t, func(ctx context.Context) error {
			Check(t, errors.Join(db.store(ctx, "2", "uncommitted"), cache.Invalidate(ctx, "2")))
			before, want := db.loads.Load(), map[string]string{"1": "old", "2": "uncommitted", "3": "old"}
			got, err := cache.GetMany(ctx, keys)
			if loads := db.loads.Load() - before; !maps.Equal(got, want) || err != nil || loads != 1 {
				t.Errorf("GetMany returned %v, %v after %d loads", got, err, loads)
			}
			if item, err := cache.GetItem(ctx, "2"); item.Value != "uncommitted" || item.Source != nearcache.FromOwnLoad {
				t.Errorf("GetItem returned %+v, %v", item, err)
			}
			if value, err := cache.GetFunc(ctx, "2", Always("own loader")); value != "own loader" {
				t.Errorf("GetFunc returned %q, %v", value, err)
			}
			if value, err := cache.Get(ctx, "2", nearcache.NoLoad()); !errors.Is(err, nearcache.ErrNotCached) {
				t.Errorf("a read with NoLoad returned %q, %v", value, err)
			}
			wantRow(t.Context(), t, cache, "2", "old")
			db.commit(t, func(other context.Context) error {
				wantRow(other, t, cache, "2", "old", nearcache.NoLoad())
				return nil
			})
			return nil
		})
		wantRow(t.Context(), t, cache, "2", "old")
	})
}

func TestBatchInAScopeReportsAllFailures(t *testing.T) {
	forPlainAndTagged(t, func(t *testing.T, client *nearcache.Client, isTagged bool) {
		fail := func(context.Context, string) (string, error) { return "", errRollback }
		cache := openScoped(t, client, isTagged, stringConfig{Load: fail})
		new(table).commit(t, func(ctx context.Context) error {
			Check(t, cache.Invalidate(ctx, "changed"))
			_, err := cache.GetMany(ctx, []string{"changed", "unchanged"})
			if failed := KeyErrorsOf(t, err); len(failed) != 2 || failed["changed"] == nil || failed["unchanged"] == nil {
				t.Errorf("GetMany returned %v", err)
			}
			return nil
		})
	})
}

func TestChangedItemWithoutALoader(t *testing.T) {
	forPlainAndTagged(t, func(t *testing.T, client *nearcache.Client, isTagged bool) {
		sessions := openScoped(t, client, isTagged, stringConfig{})
		Check(t, sessions.Set(t.Context(), "1", "old"))
		new(table).commit(t, func(ctx context.Context) error {
			Check(t, errors.Join(sessions.Delete(ctx, "1"), sessions.Set(ctx, "2", "kept")))
			if value, err := sessions.Get(ctx, "1"); !errors.Is(err, nearcache.ErrNotFound) {
				t.Errorf("Get returned %q, %v", value, err)
			}
			if got, err := sessions.GetMany(ctx, []string{"1", "2"}); len(got) != 1 || got["2"] != "kept" || err != nil {
				t.Errorf("GetMany returned %v, %v", got, err)
			}
			_, updateErr := sessions.Update(ctx, "1", func(string, bool) (string, error) { return "new", nil })
			setManyErr := sessions.SetMany(ctx, map[string]string{"1": "new", "2": "refused"})
			for _, err := range []error{sessions.Set(ctx, "1", "new"), setManyErr, updateErr} {
				Mentions(t, err, "would erase", "after DeferInvalidations")
			}
			wantRow(t.Context(), t, sessions, "1", "old")
			return nil
		})
		wantRow(t.Context(), t, sessions, "2", "kept")
	})
}

func TestScansFailInAnOpenScope(t *testing.T) {
	forPlainAndTagged(t, func(t *testing.T, client *nearcache.Client, isTagged bool) {
		db := new(table)
		cache := openScoped(t, client, isTagged, db.config())
		wantRow(t.Context(), t, cache, "1", "old")
		var ended context.Context
		db.commit(t, func(ctx context.Context) error {
			ended = ctx
			_, err := cache.Clear(ctx, nearcache.BulkOptions{})
			Mentions(t, err, "Clear", "after DeferInvalidations")
			Mentions(t, client.InvalidatePrefix(ctx, Prefix), "InvalidatePrefix", "after DeferInvalidations")
			return nil
		})
		wantRow(t.Context(), t, cache, "1", "old", nearcache.NoLoad())
		_, err := cache.Clear(ended, nearcache.BulkOptions{})
		Check(t, errors.Join(err, client.InvalidatePrefix(ended, Prefix)))
	})
}

// Other requests may get the result of a shared load or of Compute, so these must not read the transaction's changes.
func TestOnlyPrivateLoadsAreInTheScope(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, client := new(table), Open(t, OptionsFor(StartRedis(t)))
		users := openNamed(t, client, "users", false, db.config())
		fromUser := func(ctx context.Context, key string) (string, error) { return users.Get(ctx, key) }
		pages := openNamed(t, client, "pages", false, stringConfig{Load: fromUser})
		views, err := derived.New(client, derived.Config[string, string]{Name: "views", Compute: fromUser})
		Check(t, err)
		wantRow(t.Context(), t, users, "1", "old")
		db.rollBack(t, func(ctx context.Context) error {
			Check(t, errors.Join(db.store(ctx, "1", "uncommitted"), users.Invalidate(ctx, "1")))
			wantRow(ctx, t, pages, "1", "old")
			if view, err := views.Get(ctx, "1"); view != "old" {
				t.Errorf("the derived value is %q, %v", view, err)
			}
			Check(t, pages.Invalidate(ctx, "1"))
			wantRow(ctx, t, pages, "1", "uncommitted")
			wantRow(t.Context(), t, pages, "1", "old")
			return nil
		})
	})
}

func TestStoreAndRemoveInAScope(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, db, logs := StartRedis(t), new(table), new(Logs)
		config, options := db.config(), OptionsFor(server)
		config.Store = db.store
		config.Remove = func(ctx context.Context, key string) error { return db.store(ctx, key, "removed") }
		options.Logger = logs.Logger()
		own, other := NewCache(t, Open(t, options), config), NewCache(t, Open(t, options), config)

		db.commit(t, func(ctx context.Context) error {
			Check(t, own.DeleteMany(ctx, []string{"1", "2"}))
			wantRow(ctx, t, own, "1", "removed")
			wantRow(t.Context(), t, other, "1", "old")
			return own.Set(ctx, "2", "restored")
		})
		wantRow(t.Context(), t, other, "1", "removed", nearcache.Fresh())
		wantRow(t.Context(), t, other, "2", "restored", nearcache.Fresh())

		db.rollBack(t, func(ctx context.Context) error { return own.Set(ctx, "3", "uncommitted") })
		wantRow(t.Context(), t, other, "3", "old", nearcache.Fresh())
		if strings.Contains(logs.String(), "before the commit") {
			t.Errorf("a transaction in a scope causes a warning:\n%s", logs)
		}
	})
}

// L1 holds no generation yet, so the read cannot take the slots of its tags from their lookups.
func TestFirstReadUnderAChangedTagCachesNothing(t *testing.T) {
	RunVirtual(t, "rollback", func(t *testing.T) {
		db := new(table)
		cache := NewTagged(t, Open(t, OptionsFor(StartRedis(t))), db.config())
		db.rollBack(t, func(ctx context.Context) error {
			Check(t, errors.Join(db.store(ctx, lateKey, "uncommitted"), cache.InvalidateTag(ctx, lateTag)))
			wantRow(ctx, t, cache, lateKey, "uncommitted")
			if value, err := cache.Get(t.Context(), lateKey, nearcache.NoLoad()); !errors.Is(err, nearcache.ErrNotCached) {
				t.Errorf("another request has found %q, %v", value, err)
			}
			return nil
		})
	})
}

// The first transaction leaves a pending deletion, which a usual read of the item would try to send.
func TestChangedItemWithAPendingDeletionWaitsForNoRedis(t *testing.T) {
	for _, isTagged := range []bool{false, true} {
		RunVirtual(t, fmt.Sprint("tagged: ", isTagged), func(t *testing.T) {
			server, db := StartRedis(t), new(table)
			client := Open(t, OptionsFor(server))
			cache := openScoped(t, client, isTagged, db.config())
			Check(t, server.Pause())
			for _, value := range []string{"first", "second"} {
				_, err := db.transact(t.Context(), func(ctx context.Context) error {
					began := time.Now()
					Check(t, errors.Join(db.store(ctx, "1", value), cache.Invalidate(ctx, "1")))
					wantRow(ctx, t, cache, "1", value)
					if waited := time.Since(began); waited > 0 {
						t.Errorf("the %s transaction has waited %v", value, waited)
					}
					return nil
				})
				Check(t, err)
			}
			Check(t, server.Resume())
			Check(t, client.WaitPending(t.Context()))
		})
	}
}

// This test is not parallel, because AllocsPerRun counts the allocations of all goroutines.
func TestHitsBesideScopesAllocateNothing(t *testing.T) {
	VirtualAlone(t, func(t *testing.T) {
		db, client := new(table), Open(t, OptionsFor(StartRedis(t)))
		for _, isTagged := range []bool{false, true} {
			config := db.config()
			config.Name = fmt.Sprint("tagged: ", isTagged)
			config.Prefix = Prefix + config.Name
			var cache scopedCache
			var err error
			if tags := []string{"tag"}; isTagged {
				cache, err = nearcache.NewTagged(client, config, func(string) []string { return tags })
			} else {
				cache, err = nearcache.New(client, config)
			}
			Check(t, err)
			for range 3 {
				wantRow(t.Context(), t, cache, "1", "old")
				time.Sleep(time.Millisecond)
			}
			wantNoAllocation := func(ctx context.Context, when string) {
				if n := testing.AllocsPerRun(100, func() { _, _ = cache.Get(ctx, "1") }); n != 0 {
					t.Errorf("%s: a hit %s makes %v allocations", config.Name, when, n)
				}
			}
			wantNoAllocation(t.Context(), "without a scope")
			db.commit(t, func(ctx context.Context) error {
				Check(t, cache.Invalidate(ctx, "2"))
				wantNoAllocation(t.Context(), "beside a scope with another item")
				Check(t, cache.Invalidate(ctx, "1"))
				wantNoAllocation(t.Context(), "beside a scope with the same item")
				return nil
			})
		}
	})
}
