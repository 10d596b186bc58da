package write_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/redis/pending"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// These tests cover when DeferInvalidations sends. deferred_items_test.go covers the other calls in its scope.

var errRollback = errors.New("rolled back")

// A table is a database with transactions. Each row is "old" until it is written.
type table struct {
	loads atomic.Int64
	rows  sync.Map
}

// A transaction holds uncommitted rows. It travels in the context, where the loader finds it.
type (
	transaction    struct{ rows sync.Map }
	transactionKey struct{}
)

func (*transaction) Rollback() error { return nil }

// transact runs a transaction in DeferInvalidations, and commits it unless do fails.
func (db *table) transact(ctx context.Context, do func(context.Context) error) (unfinished bool, err error) {
	return nearcache.DeferInvalidations(ctx, func(ctx context.Context) error {
		tx := new(transaction)
		if err := do(context.WithValue(ctx, transactionKey{}, tx)); err != nil {
			return err
		}
		for key, value := range tx.rows.Range {
			db.rows.Store(key, value)
		}
		return nil
	})
}

func inScope(ctx context.Context, run func(context.Context) error) error {
	_, err := nearcache.DeferInvalidations(ctx, run)
	return err
}

// commit is transact for a transaction that must succeed, and leave nothing to do.
func (db *table) commit(t *testing.T, do func(context.Context) error) {
	t.Helper()
	if unfinished, err := db.transact(t.Context(), do); unfinished || err != nil {
		t.Fatalf("DeferInvalidations returned %v, %v", unfinished, err)
	}
}

// rollBack is transact for a transaction that is rolled back after do.
func (db *table) rollBack(t *testing.T, do func(context.Context) error) {
	t.Helper()
	_, err := db.transact(t.Context(), func(ctx context.Context) error {
		Check(t, do(ctx))
		return errRollback
	})
	if err != errRollback { //nolint:errorlint // it must be that very error
		t.Fatalf("DeferInvalidations returned %v, want the error of run", err)
	}
}

func (db *table) store(ctx context.Context, key, value string) error {
	if tx, ok := ctx.Value(transactionKey{}).(*transaction); ok {
		tx.rows.Store(key, value)
	} else {
		db.rows.Store(key, value)
	}
	return nil
}

func (db *table) load(ctx context.Context, key string) (string, error) {
	db.loads.Add(1)
	if tx, ok := ctx.Value(transactionKey{}).(*transaction); ok {
		if value, written := tx.rows.Load(key); written {
			return value.(string), nil
		}
	}
	if value, written := db.rows.Load(key); written {
		return value.(string), nil
	}
	return "old", nil
}

func (db *table) config() stringConfig { return stringConfig{Load: db.load, TTL: time.Hour} }

// A scopedCache is what these tests need of Cache and Tagged.
type scopedCache interface {
	cachetest.Items[string]
	itemCache
	DeleteMany(context.Context, []string) error
	GetItem(context.Context, string, ...nearcache.ReadOption) (nearcache.Item[string], error)
	GetFunc(
		context.Context, string, func(context.Context, string) (string, error), ...nearcache.ReadOption,
	) (string, error)
	Clear(context.Context, nearcache.BulkOptions) (int64, error)
}

func openScoped(t *testing.T, client *nearcache.Client, isTagged bool, config stringConfig) scopedCache {
	if isTagged {
		return NewTagged(t, client, config)
	}
	return NewCache(t, client, config)
}

// openNamed opens a cache under its own prefix.
func openNamed(t *testing.T, client *nearcache.Client, name string, isTagged bool, config stringConfig) scopedCache {
	config.Name, config.Prefix = name, Prefix+name+":"
	if !isTagged {
		return NewCache(t, client, config)
	}
	cache, err := nearcache.NewTagged(client, cachetest.WithTTL(config), Tenants)
	Check(t, err)
	return cache
}

func wantRow(ctx context.Context, t *testing.T, cache itemCache, key, want string, options ...nearcache.ReadOption) {
	t.Helper()
	if got, err := cache.Get(ctx, key, options...); got != want || err != nil {
		t.Errorf("%q is %q, %v; want %q", key, got, err, want)
	}
}

// A deferredCall invalidates the item lateKey.
type deferredCall struct {
	isTagged bool
	call     func(context.Context, *nearcache.Client, scopedCache) error
}

func deferredCalls() map[string]deferredCall {
	calls := map[string]deferredCall{
		"InvalidateTag": {true, func(ctx context.Context, _ *nearcache.Client, c scopedCache) error {
			return c.(*nearcache.Tagged[string]).InvalidateTag(ctx, "other", lateTag)
		}},
		"InvalidateAll": {true, func(ctx context.Context, _ *nearcache.Client, c scopedCache) error {
			return c.(*nearcache.Tagged[string]).InvalidateAll(ctx)
		}},
	}
	for name, call := range map[string]func(context.Context, *nearcache.Client, scopedCache) error{
		"Delete": func(ctx context.Context, _ *nearcache.Client, c scopedCache) error { return c.Delete(ctx, lateKey) },
		"DeleteMany": func(ctx context.Context, _ *nearcache.Client, c scopedCache) error {
			return c.DeleteMany(ctx, []string{"8/k", lateKey})
		},
		"Client.Invalidate": func(ctx context.Context, client *nearcache.Client, _ scopedCache) error {
			return client.Invalidate(ctx, Prefix+lateKey)
		},
	} {
		calls[name], calls["tagged "+name] = deferredCall{false, call}, deferredCall{true, call}
	}
	return calls
}

// nodeOpeners return functions that open the nodes of one fleet.
var nodeOpeners = map[string]func(*testing.T) func() *nearcache.Client{
	"Redis": func(t *testing.T) func() *nearcache.Client {
		server := StartRedis(t)
		return func() *nearcache.Client { return Open(t, OptionsFor(server)) }
	},
	"nearcachetest.NewRedis": func(t *testing.T) func() *nearcache.Client {
		server := nearcachetest.NewRedis(t)
		return func() *nearcache.Client { return server.NewClient(t, nearcache.Options{Prefixes: []string{Prefix}}) }
	},
	"nearcachetest without Redis": func(t *testing.T) func() *nearcache.Client {
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		return func() *nearcache.Client { return nearcachetest.NewClientOn(t, network, nearcache.Options{}) }
	},
}

// A deferredPair is a writing node and a reading node, which have both cached lateKey.
type deferredPair struct {
	table
	own, other scopedCache
	invalidate func(context.Context) error
}

func forEachDeferredCall(t *testing.T, test func(*testing.T, *deferredPair)) {
	for fleet, start := range nodeOpeners {
		for name, c := range deferredCalls() {
			RunVirtual(t, fleet+"/"+name, func(t *testing.T) {
				open, p := start(t), new(deferredPair)
				client := open()
				p.own, p.other = openScoped(t, client, c.isTagged, p.config()), openScoped(t, open(), c.isTagged, p.config())
				p.invalidate = func(ctx context.Context) error { return c.call(ctx, client, p.own) }
				Acquaint(t)
				p.wantEverywhere(t, "old")
				test(t, p)
			})
		}
	}
}

func (p *deferredPair) wantEverywhere(t *testing.T, want string) {
	t.Helper()
	time.Sleep(10 * time.Millisecond) // virtual time, for the invalidations to arrive
	wantRow(t.Context(), t, p.own, lateKey, want)
	wantRow(t.Context(), t, p.other, lateKey, want)
}

func TestDeferredInvalidationFollowsTheCommit(t *testing.T) {
	forEachDeferredCall(t, func(t *testing.T, p *deferredPair) {
		p.commit(t, func(ctx context.Context) error {
			Check(t, errors.Join(p.store(ctx, lateKey, "new"), p.invalidate(ctx)))
			wantRow(ctx, t, p.own, lateKey, "new")
			p.wantEverywhere(t, "old")
			return nil
		})
		wantRow(t.Context(), t, p.own, lateKey, "new")
		p.wantEverywhere(t, "new")

		loads := p.loads.Load()
		time.Sleep(2 * pending.RepeatDelay)
		p.wantEverywhere(t, "new")
		if more := p.loads.Load() - loads; more != 0 {
			t.Errorf("%d further loads after a successful transaction", more)
		}
	})
}

func TestDeferredInvalidationIsRepeatedAfterAFailure(t *testing.T) {
	endings := map[string]func(context.Context, *deferredPair) error{
		"error": func(ctx context.Context, p *deferredPair) error { return errors.Join(p.invalidate(ctx), errRollback) },
		"panic": func(ctx context.Context, p *deferredPair) error { panic(errors.Join(p.invalidate(ctx), errRollback)) },
		"cancelled statement": func(ctx context.Context, p *deferredPair) error {
			ctx, cancel := context.WithCancel(ctx)
			cancel()
			return p.invalidate(ctx)
		},
	}
	forEachDeferredCall(t, func(t *testing.T, p *deferredPair) {
		before := "old"
		for name, end := range endings {
			func() {
				defer func() {
					if panicked := recover() != nil; panicked != (name == "panic") {
						t.Errorf("%s: panicked is %v", name, panicked)
					}
				}()
				unfinished, _ := p.transact(t.Context(), func(ctx context.Context) error { return end(ctx, p) })
				if !unfinished {
					t.Errorf("%s: unfinished is false, although a second deletion is due", name)
				}
			}()
			p.wantEverywhere(t, before)
			time.Sleep(commitLag)
			p.rows.Store(lateKey, name)
			time.Sleep(pending.RepeatDelay)
			p.wantEverywhere(t, name)
			before = name
		}
	})
}

func TestFailureWithoutInvalidationsSendsNothing(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, db := StartRedis(t), new(table)
		cache := NewCache(t, Open(t, OptionsFor(server)), db.config())
		before := Calls(t, server, "del")
		unfinished, _ := db.transact(t.Context(), func(ctx context.Context) error {
			if err := cache.Invalidate(ctx, ""); !errors.Is(err, nearcache.ErrInvalidKey) {
				t.Errorf("an empty key gives %v", err)
			}
			return errors.Join(cache.Invalidate(ctx), errRollback)
		})
		if sent := Calls(t, server, "del") - before; unfinished || sent != 0 {
			t.Errorf("unfinished is %v after %d deletions", unfinished, sent)
		}
	})
}

func TestTwentyCachesShareOneTimeout(t *testing.T) {
	for _, taggedFirst := range []bool{false, true} {
		RunVirtual(t, fmt.Sprint("tagged first: ", taggedFirst), func(t *testing.T) {
			server, db, logs := StartRedis(t), new(table), new(Logs)
			options := OptionsFor(server)
			options.Logger = logs.Logger()
			client := Open(t, options)
			var caches []scopedCache
			for i := range 20 {
				cache := openNamed(t, client, fmt.Sprint(i), (i%2 == 0) == taggedFirst, db.config())
				wantRow(t.Context(), t, cache, lateKey, "old")
				caches = append(caches, cache)
			}
			Check(t, server.Pause())

			began := time.Now()
			unfinished, err := db.transact(t.Context(), func(ctx context.Context) error {
				Check(t, db.store(ctx, lateKey, "new"))
				for _, cache := range caches {
					Check(t, cache.Invalidate(ctx, lateKey, "unread/k"))
					if tagged, ok := cache.(*nearcache.Tagged[string]); ok {
						Check(t, tagged.InvalidateTag(ctx, "tenant:8"))
					}
					wantRow(ctx, t, cache, lateKey, "new")
					wantRow(ctx, t, cache, "unread/k", "old") // L1 lacks its tag
				}
				if waited := time.Since(began); waited > 0 {
					t.Errorf("the transaction has waited %v for Redis", waited)
				}
				return nil
			})
			if took := time.Since(began); !unfinished || err != nil || took > options.RemoteTimeout*11/10 {
				t.Errorf("DeferInvalidations returned %v, %v after %v; want one RemoteTimeout", unfinished, err, took)
			}

			Check(t, server.Resume())
			Check(t, client.WaitPending(t.Context()))
			for _, cache := range caches {
				wantRow(t.Context(), t, cache, lateKey, "new", nearcache.Fresh())
			}
			if strings.Contains(logs.String(), "is lost, so") {
				t.Errorf("a pending invalidation is logged as lost:\n%s", logs)
			}
		})
	}
}

func TestDeferredBatchesKeepTheirOrder(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, db := StartMemory(t), new(table)
		client := Open(t, OptionsFor(server))
		users, teams := openNamed(t, client, "users", false, db.config()), openNamed(t, client, "teams", false, db.config())
		lists := openNamed(t, client, "lists", true, db.config()).(*nearcache.Tagged[string])
		var mu sync.Mutex
		var sent []string
		server.Observe(func(command []string) {
			mu.Lock()
			defer mu.Unlock()
			if line := strings.Join(command, " "); strings.Contains(line, ":changed") {
				sent = append(sent, line)
			}
		})
		db.commit(t, func(ctx context.Context) error {
			return errors.Join(users.Invalidate(ctx, "changed"), lists.InvalidateTag(ctx, "changed"),
				teams.Invalidate(ctx, "changed"), users.Invalidate(ctx, "changed"))
		})
		mu.Lock()
		defer mu.Unlock()
		keys := "DEL " + Prefix + "users:changed " + Prefix + "teams:changed"
		if len(sent) != 2 || sent[0] != keys || !strings.Contains(sent[1], "lists:tag:changed") {
			t.Errorf("sent %q, want one DEL of both keys, and then the tag", sent)
		}
	})
}

// A closed cache says nothing about Redis, so the next batch is awaited as usual.
func TestLostDeferredInvalidationIsLogged(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, db, logs := StartRedis(t), new(table), new(Logs)
		options := OptionsFor(server)
		options.Logger = logs.Logger()
		client := Open(t, options)
		lists := openNamed(t, client, "lists", true, db.config()).(*nearcache.Tagged[string])
		users := openNamed(t, client, "users", false, db.config())
		wantRow(t.Context(), t, users, "secret", "old")
		unfinished, err := db.transact(t.Context(), func(ctx context.Context) error {
			Check(t, errors.Join(lists.Invalidate(ctx, "secret"), users.Invalidate(ctx, "secret"), lists.Close(ctx)))
			for _, err := range []error{lists.Delete(ctx, "2"), lists.InvalidateTag(ctx, "2"), lists.InvalidateAll(ctx)} {
				if !errors.Is(err, nearcache.ErrClosed) {
					t.Errorf("a closed cache gives %v", err)
				}
			}
			return nil
		})
		if !unfinished || err != nil {
			t.Errorf("DeferInvalidations returned %v, %v", unfinished, err)
		}
		pending := client.Health().Undelivered.Keys // first, because a round trip would let the node catch up
		if _, stored := Stored(t, server, Prefix+"users:secret"); stored || pending != 0 {
			t.Error("the batch after the lost one was not awaited")
		}
		if log := logs.String(); !strings.Contains(log, "DeferInvalidations is lost") || strings.Contains(log, "secret") {
			t.Errorf("the log must report the loss, without the key:\n%s", log)
		}
	})
}

// Client.Invalidate may get keys from outside the program. The repeat of such a key would stay pending.
func TestKeyWithoutTagsIsNotRepeated(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, client := new(table), Open(t, OptionsFor(StartRedis(t)))
		config := db.config()
		config.Name, config.Prefix = "lists", Prefix
		_, err := nearcache.NewTagged(client, config, func(key string) []string { return []string{key[:4]} })
		Check(t, err)
		db.rollBack(t, func(ctx context.Context) error { return client.Invalidate(ctx, Prefix+"k") })
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		Check(t, client.WaitPending(ctx))
	})
}

func TestNestedScopesEachSend(t *testing.T) {
	forEachDeferredCall(t, func(t *testing.T, p *deferredPair) {
		p.commit(t, func(ctx context.Context) error {
			_, err := nearcache.DeferInvalidations(ctx, func(ctx context.Context) error { // a savepoint
				return errors.Join(p.store(ctx, lateKey, "first"), p.invalidate(ctx))
			})
			p.wantEverywhere(t, "old")
			wantRow(ctx, t, p.own, lateKey, "first")
			return err
		})
		p.wantEverywhere(t, "first")

		p.commit(t, func(ctx context.Context) error { // middleware around a whole transaction
			_, err := p.transact(ctx, func(ctx context.Context) error {
				return errors.Join(p.store(ctx, lateKey, "second"), p.invalidate(ctx))
			})
			p.wantEverywhere(t, "second")
			return err
		})
	})
}

// Middleware on a platform that freezes must learn of the second deletion of a transaction whose error it does not get.
func TestEnclosingScopeReportsUnfinishedWork(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db := new(table)
		cache := NewCache(t, Open(t, OptionsFor(StartRedis(t))), db.config())
		unfinished, err := nearcache.DeferInvalidations(t.Context(), func(ctx context.Context) error {
			_, _ = db.transact(ctx, func(ctx context.Context) error { return errors.Join(cache.Delete(ctx, "1"), errRollback) })
			return nil
		})
		if !unfinished || err != nil {
			t.Errorf("DeferInvalidations returned %v, %v", unfinished, err)
		}
	})
}

func TestGoroutinesThatOutliveTheirScope(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, db := StartRedis(t), new(table)
		own, other := NewCache(t, Open(t, OptionsFor(server)), db.config()), NewCache(t, Open(t, OptionsFor(server)), db.config())
		keys := Numbered("key", 30)
		var writers sync.WaitGroup
		_, err := nearcache.DeferInvalidations(t.Context(), func(ctx context.Context) error {
			for i, key := range keys {
				wantRow(t.Context(), t, other, key, "old")
				writers.Go(func() {
					time.Sleep(time.Duration(i%3) * time.Second) // before, during and after the end of run
					if err := errors.Join(db.store(ctx, key, "new"), own.Invalidate(ctx, key)); err != nil {
						t.Error(err)
					}
				})
			}
			time.Sleep(time.Second)
			return nil
		})
		Check(t, err)
		writers.Wait()
		for _, key := range keys {
			wantRow(t.Context(), t, other, key, "new", nearcache.Fresh())
		}
	})
}

func TestDeferredInvalidationsInACluster(t *testing.T) {
	t.Parallel()
	node, db := StartCluster(t, redistest.ClusterConfig{}, nil), new(table)
	keys, _ := node.Spread(t)
	options := OptionsAt("")
	options.Redis.InitAddress = node.Addresses()
	peer := Open(t, options)
	var own, others []scopedCache
	for i, isTagged := range []bool{false, true, true} {
		own = append(own, openNamed(t, node.Client, fmt.Sprint(i), isTagged, db.config()))
		others = append(others, openNamed(t, peer, fmt.Sprint(i), isTagged, db.config()))
	}
	wantAll := func(ctx context.Context, caches []scopedCache, value string) {
		t.Helper()
		want := make(map[string]string)
		for _, key := range keys {
			want[key] = value
		}
		for i, cache := range caches {
			if got, err := cache.GetMany(ctx, keys, nearcache.Fresh()); !maps.Equal(got, want) || err != nil {
				t.Errorf("cache %d has %v, %v; want %q", i, got, err, value)
			}
		}
	}
	wantAll(t.Context(), others, "old")
	db.commit(t, func(ctx context.Context) error {
		for _, key := range keys {
			Check(t, errors.Join(db.store(ctx, key, "new"), own[0].Invalidate(ctx, key), own[1].Invalidate(ctx, key),
				own[2].(*nearcache.Tagged[string]).InvalidateTag(ctx, Tenants(key)...)))
		}
		wantAll(ctx, own, "new")
		wantAll(t.Context(), others, "old")
		return nil
	})
	wantAll(t.Context(), others, "new")
}
