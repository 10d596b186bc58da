package write_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/redis/pending"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// These tests cover the writes that have a transaction in their context, but no scope.

const (
	lastRecheck = 10 * pending.RepeatDelay
	noWait      = 100 * time.Millisecond // more than the round trips of a few calls
)

func wantWithin(t *testing.T, began time.Time, limit time.Duration) {
	t.Helper()
	if took := time.Since(began); took > limit {
		t.Errorf("it took %v, want at most %v", took, limit)
	}
}

// request returns the context of a request that is in a transaction, and the function that ends the request.
func request(t *testing.T) (context.Context, context.CancelFunc) {
	ctx, end := context.WithCancel(t.Context())
	t.Cleanup(end)
	return context.WithValue(ctx, transactionKey{}, new(transaction)), end
}

func TestInvalidationInATransactionIsRepeated(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lasts, settles time.Duration
		endsRequest    bool
	}{
		"a short transaction": {lasts: noWait, settles: pending.RepeatDelay},
		"a long one":          {lasts: 4 * pending.RepeatDelay, settles: pending.RepeatDelay, endsRequest: true},
		"a lasting context":   {lasts: 4 * pending.RepeatDelay, settles: lastRecheck},
	} {
		t.Run(name, func(t *testing.T) {
			forEachDeferredCall(t, func(t *testing.T, p *deferredPair) {
				ctx, end := request(t)
				Check(t, p.invalidate(ctx))
				time.Sleep(c.lasts)
				p.wantEverywhere(t, "old")
				p.rows.Store(lateKey, "new")
				if c.endsRequest {
					end()
				}
				time.Sleep(c.settles)
				p.wantEverywhere(t, "new")
			})
		})
	}
}

func TestShortRequestDoesNotEndTheRecheckOfALongOne(t *testing.T) {
	forEachDeferredCall(t, func(t *testing.T, p *deferredPair) {
		long, endLong := request(t)
		short, endShort := request(t)
		Check(t, errors.Join(p.invalidate(long), p.invalidate(short)))
		endShort()
		time.Sleep(4 * pending.RepeatDelay)
		p.wantEverywhere(t, "old")
		p.rows.Store(lateKey, "new")
		endLong()
		time.Sleep(pending.RepeatDelay)
		p.wantEverywhere(t, "new")
	})
}

func TestInvalidationWithoutATransactionIsNotRepeated(t *testing.T) {
	forEachDeferredCall(t, func(t *testing.T, p *deferredPair) {
		ctx, _ := request(t)
		Check(t, errors.Join(p.invalidate(t.Context()), p.invalidate(context.WithValue(ctx, transactionKey{}, nil))))
		p.wantEverywhere(t, "old")
		loads := p.loads.Load()
		time.Sleep(2 * lastRecheck)
		p.wantEverywhere(t, "old")
		if more := p.loads.Load() - loads; more != 0 {
			t.Errorf("%d further loads", more)
		}
	})
}

// A job opens no cache, and exits right after its commit.
func TestCloseSendsARecheckWithoutWaiting(t *testing.T) {
	t.Parallel()
	for name, frozen := range map[string]memory.Connections{"Redis answers": memory.None, "Redis hangs": memory.All} {
		RunVirtual(t, name, func(t *testing.T) {
			r := newChangedRow(t, false)
			route := r.server.Server.NewRoute()
			job := Open(t, nearcache.Options{Prefixes: []string{Prefix}, Redis: route.Option()})
			ctx, _ := request(t)
			r.rows.Delete(lateKey)
			Check(t, job.Invalidate(ctx, Prefix+lateKey))
			r.want(t, "old")
			r.rows.Store(lateKey, "new")

			began := time.Now()
			Check(t, job.WaitPending(t.Context()))
			wantWithin(t, began, noWait)
			route.Freeze(frozen)
			Check(t, job.Close(t.Context()))
			if frozen == memory.None {
				wantWithin(t, began, noWait)
				r.want(t, "new")
			}
		})
	}
}

// earlyCalls invalidate an item, so that a repeat follows. The cache declares no loader.
var earlyCalls = map[string]func(*testing.T, scopedCache){
	"in a transaction": func(t *testing.T, c scopedCache) {
		ctx, _ := request(t)
		Check(t, c.Invalidate(ctx, lateKey))
	},
	"in a failed scope": func(t *testing.T, c scopedCache) {
		new(table).rollBack(t, func(ctx context.Context) error { return c.Invalidate(ctx, lateKey) })
	},
	"without its scope": func(t *testing.T, c scopedCache) {
		new(table).commit(t, func(context.Context) error { return c.Invalidate(t.Context(), lateKey) })
	},
}

func TestRepeatWithoutALoaderDeletesOnlyWhatGetFuncHasLoaded(t *testing.T) {
	t.Parallel()
	for name, invalidate := range earlyCalls {
		for kind, c := range map[string]struct {
			isTagged bool
			config   stringConfig
		}{"JSON": {}, "String": {config: stringConfig{Codec: nearcache.String()}}, "Tagged": {isTagged: true}} {
			open := func(t *testing.T) (writer, reader scopedCache) {
				server := StartMemory(t)
				return openScoped(t, Open(t, OptionsFor(server)), c.isTagged, c.config),
					openScoped(t, Open(t, OptionsFor(server)), c.isTagged, c.config)
			}
			wantAfterRepeats := func(t *testing.T, reader scopedCache, want string) {
				time.Sleep(lastRecheck + noWait)
				if got, err := reader.GetFunc(t.Context(), lateKey, Always("loaded again")); got != want || err != nil {
					t.Errorf("got %q, %v; want %q", got, err, want)
				}
			}
			RunVirtual(t, name+", "+kind+", loaded", func(t *testing.T) {
				writer, reader := open(t)
				invalidate(t, writer)
				_, err := reader.GetFunc(t.Context(), lateKey, Always("old"))
				Check(t, err)
				wantAfterRepeats(t, reader, "loaded again")
			})
			RunVirtual(t, name+", "+kind+", written", func(t *testing.T) {
				writer, reader := open(t)
				invalidate(t, writer)
				Check(t, reader.Set(t.Context(), lateKey, "a book"))
				wantAfterRepeats(t, reader, "a book")
			})
		}
	}
}

// A helper that joins the transaction opens a second scope with the outer context.
func TestStrayInASecondScopeIsRepeatedAfterTheCommit(t *testing.T) {
	forEachDeferredCall(t, func(t *testing.T, p *deferredPair) {
		p.commit(t, func(ctx context.Context) error {
			Check(t, inScope(t.Context(), func(context.Context) error { return p.invalidate(t.Context()) }))
			p.wantEverywhere(t, "old")
			return p.store(ctx, lateKey, "new")
		})
		p.wantEverywhere(t, "new")
	})
}

func TestStoreInATransactionIsRechecked(t *testing.T) {
	t.Parallel()
	open := func(t *testing.T) (*table, *nearcache.Cache[string]) {
		db := new(table)
		config := db.config()
		config.Store = db.store
		return db, NewCache(t, Open(t, OptionsFor(StartMemory(t))), config)
	}
	RunVirtual(t, "a rollback", func(t *testing.T) {
		_, cache := open(t)
		ctx, _ := request(t)
		Check(t, cache.Set(ctx, lateKey, "rolled back"))
		time.Sleep(pending.RepeatDelay + noWait)
		Want(t, cache, lateKey, "old")
	})
	RunVirtual(t, "another request's invalidation before the commit", func(t *testing.T) {
		db, cache := open(t)
		ctx, end := request(t)
		Check(t, errors.Join(cache.Set(ctx, lateKey, "new"), cache.Invalidate(t.Context(), lateKey)))
		Want(t, cache, lateKey, "old")
		db.rows.Store(lateKey, "new")
		end()
		time.Sleep(pending.RepeatDelay + noWait)
		Want(t, cache, lateKey, "new")
	})
	RunVirtual(t, "a context that ends long before the commit", func(t *testing.T) {
		db, cache := open(t)
		ctx, end := request(t)
		Check(t, cache.Set(ctx, lateKey, "new"))
		end()
		time.Sleep(4 * pending.RepeatDelay)
		Want(t, cache, lateKey, "old")
		db.rows.Store(lateKey, "new")
		time.Sleep(lastRecheck)
		Want(t, cache, lateKey, "new")
	})
	RunVirtual(t, "the cost of an invalidation after the commit", func(t *testing.T) {
		db, cache := open(t)
		ctx, end := request(t)
		Check(t, errors.Join(cache.Set(ctx, lateKey, "rolled back"), cache.Invalidate(t.Context(), lateKey)))
		end()
		readFor(t, cache, 2*lastRecheck)
		if loads := db.loads.Load(); loads != 3 {
			t.Errorf("%d loads, want one after the invalidation, the first round and the last round", loads)
		}
	})
}

// readFor reads an unchanged item so often that each invalidation costs a load.
func readFor(t *testing.T, cache itemCache, duration time.Duration) {
	for range duration / noWait {
		wantRow(t.Context(), t, cache, lateKey, "old")
		time.Sleep(noWait)
	}
}

// Two requests overlap. Nine more follow, each within the ten rounds of the one before.
func TestOneOverlapDoesNotProlongLaterRechecks(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db := new(table)
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), db.config())
		overlapping, endOverlapping := request(t)
		Check(t, cache.Invalidate(overlapping, lateKey))
		for range 10 {
			ctx, end := request(t)
			Check(t, cache.Invalidate(ctx, lateKey))
			end()
			endOverlapping()
			readFor(t, cache, 8*pending.RepeatDelay)
		}
		if loads := db.loads.Load(); loads > 20 {
			t.Errorf("eleven invalidations have cost %d loads, want at most 20", loads)
		}
	})
}

// A recheck lists only so many contexts, so it cannot see the end of the oldest.
func TestManyShortRequestsDoNotEndTheRecheckOfALongOne(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db := new(table)
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), db.config())
		long, _ := request(t)
		Check(t, cache.Invalidate(long, lateKey))
		var ends []context.CancelFunc
		for range 150 {
			short, end := request(t)
			Check(t, cache.Invalidate(short, lateKey))
			ends = append(ends, end)
		}
		for _, end := range ends {
			end()
		}
		readFor(t, cache, 4*pending.RepeatDelay)
		db.rows.Store(lateKey, "new")
		time.Sleep(lastRecheck)
		Want(t, cache, lateKey, "new")
	})
}

// Middleware begins the transaction, and a repository opens the scope. That scope outlasts all rounds of a recheck.
func TestScopeInsideItsTransactionIsRechecked(t *testing.T) {
	forEachDeferredCall(t, func(t *testing.T, p *deferredPair) {
		ctx, end := request(t)
		Check(t, inScope(ctx, func(ctx context.Context) error {
			defer time.Sleep(2 * lastRecheck)
			return p.invalidate(ctx)
		}))
		time.Sleep(2 * pending.RepeatDelay)
		p.wantEverywhere(t, "old")
		p.rows.Store(lateKey, "new")
		end()
		time.Sleep(pending.RepeatDelay)
		p.wantEverywhere(t, "new")
	})
}

func TestWriteInAScopeInsideItsTransactionIsRecheckedAndLogged(t *testing.T) {
	t.Parallel()
	set := func(ctx context.Context, c scopedCache) error { return c.Set(ctx, lateKey, "new") }
	remove := func(ctx context.Context, c scopedCache) error { return c.Delete(ctx, lateKey) }
	for name, c := range map[string]struct {
		write             func(context.Context, scopedCache) error
		through, isTagged bool
	}{
		"Set":        {write: set},
		"tagged Set": {write: set, isTagged: true},
		"Delete":     {write: remove},
		"Store":      {write: set, through: true},
		"Remove":     {write: remove, through: true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			client, wantLogged := openCounting(t, missingScope)
			db := new(table)
			config := db.config()
			if c.through {
				config.Store = db.store
				config.Remove = func(ctx context.Context, key string) error { return db.store(ctx, key, "new") }
			}
			cache := openScoped(t, client, c.isTagged, config)
			ctx, end := request(t)
			Check(t, inScope(ctx, func(ctx context.Context) error { return c.write(ctx, cache) }))
			if c.through { // their recheck has a last round, and so needs no context that lasts until the commit
				end()
			}
			readFor(t, cache, 4*pending.RepeatDelay)
			db.rows.Store(lateKey, "new")
			end()
			time.Sleep(lastRecheck)
			wantRow(t.Context(), t, cache, lateKey, "new")
			wantLogged(1)
		})
	}
}

func TestScopeInsideASurroundedTransactionNeedsNoRecheck(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, wantLogged := openCounting(t, "its commit")
		db := new(table)
		config := db.config()
		config.Store = db.store
		cache := NewCache(t, client, config)
		db.commit(t, func(ctx context.Context) error {
			return inScope(ctx, func(ctx context.Context) error {
				return errors.Join(cache.Set(ctx, lateKey, "old"), cache.Invalidate(ctx, lateKey))
			})
		})
		readFor(t, cache, 2*lastRecheck)
		if loads := db.loads.Load(); loads != 1 {
			t.Errorf("%d loads, want 1", loads)
		}
		wantLogged(0)
	})
}
