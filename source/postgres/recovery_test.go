package postgres_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache"
	internal "github.com/go-nearcache/nearcache/internal/base/relay"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/source"
	"github.com/go-nearcache/nearcache/source/postgres"
)

// A row can name a key that a Tagged cache rejects. So can the escaped spelling of a valid key.
func TestKeyThatNoCacheCanHoldIsDropped(t *testing.T) {
	for name, c := range map[string]struct {
		tags   func(key string) []string
		column string
	}{
		"empty key": {func(string) []string { return nil }, ""},
		"empty tag": {func(key string) []string { _, tenant, _ := strings.Cut(key, ":"); return []string{tenant} }, "ann:acme"},
		"panic":     {func(key string) []string { return []string{strings.Split(key, ":")[1]} }, "ann:acme"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			run(t, w.pool, `SELECT nearcache.watch('users', 'user:{name}')`)
			client, config := w.client("user:"), w.users()
			config.Load = nil
			users, err := nearcache.NewTagged(client, config, c.tags)
			check(t, err)
			r := relay(t, w.pool, client, brisk)
			eventually(t, "the registration", func() bool { return value[int](t, w.pool, `SELECT count(*) FROM nearcache.claims`) == 2 })
			w.awaitEmpty("sweeps")
			check(t, users.Set(t.Context(), "bob:acme", "old"))
			for _, names := range [][]string{{c.column}, {c.column, "bob:acme"}} {
				before := r.Stats().Delivered
				run(t, w.pool, `INSERT INTO users (id, name) SELECT 10 * cardinality($1::text[]) + n, name FROM unnest($1::text[]) WITH ORDINALITY u (name, n)`, names)
				eventually(t, "a delivery", func() bool { stats := r.Stats(); return stats.Delivered > before || stats.Failures > 0 })
				if stats := r.Stats(); stats.Failures > 0 {
					t.Fatal(stats.LastError)
				}
				w.awaitEmpty("outbox")
			}
			eventually(t, "the eviction", func() bool { _, err := users.Get(t.Context(), "bob:acme"); return err != nil })
		})
	}
}

// During a rollout, a relay may reject a key that a later release caches.
func TestRejectedKeyReachesOtherReleases(t *testing.T) {
	w := newWorld(t)
	earlier := w.client("user:")
	_, err := nearcache.NewTagged(earlier, w.users(), func(string) []string { return []string{""} })
	check(t, err)
	users, err := nearcache.NewTagged(w.client("user:"), w.users(), func(string) []string { return []string{"all"} })
	check(t, err)
	w.register(earlier)
	relay(t, w.pool, earlier, brisk)
	w.awaitEmpty("sweeps")
	check(t, users.Set(t.Context(), "1", "old"))
	run(t, w.pool, `UPDATE users SET name = 'new'`)
	w.reads(users, "new")
}

// A relay finds nothing while another one holds the changes that failed. That is no recovery, but their delivery is.
func TestFailureLastsWhileAnotherRelayHoldsTheChanges(t *testing.T) {
	for table, change := range map[string]string{"outbox": `UPDATE users SET name = 'new'`, "sweeps": `TRUNCATE users`} {
		t.Run(table, func(t *testing.T) {
			w := newWorld(t)
			client := w.client("user:")
			other := w.register(client)
			check(t, w.redis.Command(t.Context(), "ACL", "SETUSER", "default", "-scan", "-del", "-unlink").Error())
			run(t, w.pool, change)
			r := relay(t, w.pool, client, brisk)
			eventually(t, "the failure", func() bool { return r.Stats().LastError != nil })
			stillFails := func() {
				for range 3 {
					last := r.Stats().LastRound
					eventually(t, "an empty round", func() bool { return r.Stats().LastRound.After(last) })
				}
				if r.Stats().LastError == nil || client.Health().Source.Error == "" {
					t.Error("the relay has recovered without a delivery")
				}
				check(t, w.redis.Command(t.Context(), "ACL", "SETUSER", "default", "+@all").Error())
			}
			eventually(t, "the other relay's turn", func() bool {
				if table == "outbox" {
					batch, err := other.Take(t.Context(), 10, func(context.Context, []string, []string) []string { stillFails(); return nil })
					check(t, err)
					return batch.Delivered > 0
				}
				sweep, err := other.TakeSweep(t.Context(), time.Hour)
				if check(t, err); sweep == nil {
					return false
				}
				stillFails()
				eventually(t, "the sweep", func() bool {
					return extension.RelayClientOf(client).Step(t.Context(), sweep, time.Now()) == nil && sweep.Done
				})
				check(t, other.SaveSweep(t.Context(), sweep, 0))
				return true
			})
			eventually(t, "the recovery", func() bool { return r.Stats().LastError == nil && client.Health().Source.Error == "" })
		})
	}
}

// After a failover, the pool may keep connections to a server that is now a standby. Loaders do not notice that.
func TestRelayLeavesAReadOnlyServer(t *testing.T) {
	w := newWorld(t)
	var promoted atomic.Bool
	config := w.pool.Config()
	config.MaxConns = 1
	config.BeforeConnect = func(_ context.Context, config *pgx.ConnConfig) error {
		config.RuntimeParams["default_transaction_read_only"] = strconv.FormatBool(!promoted.Load())
		return nil
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	check(t, err)
	t.Cleanup(pool.Close)
	r := relay(t, pool, w.client("user:"), brisk)
	eventually(t, "the failure", func() bool { return r.Stats().LastError != nil })
	promoted.Store(true)
	w.set("user:1")
	run(t, w.pool, `UPDATE users SET name = 'new'`)
	eventually(t, "the recovery", func() bool { return !w.has("user:1") && r.Stats().LastError == nil })
}

// An interrupted outbox calls a function after it has handed out keys or a sweep, and before the relay works on them.
type interrupted struct {
	*postgres.Outbox
	interrupt func()
}

func (o interrupted) Routing() internal.Store {
	return interruptedStore{o.Outbox.Routing(), o.interrupt}
}

type interruptedStore struct {
	internal.Store
	interrupt func()
}

func (s interruptedStore) Take(ctx context.Context, limit int, deliver func(context.Context, []string, []string) []string) (internal.Batch, error) {
	return s.Store.Take(ctx, limit, func(ctx context.Context, own, foreign []string) []string {
		s.interrupt()
		return deliver(ctx, own, foreign)
	})
}

func (s interruptedStore) TakeSweep(ctx context.Context, lease time.Duration) (*internal.Sweep, error) {
	sweep, err := s.Store.TakeSweep(ctx, lease)
	if sweep != nil {
		s.interrupt()
	}
	return sweep, err
}

// A node closes its Tagged cache while its relay holds a change. The other nodes still need that change.
func TestClosedCacheLosesNoChange(t *testing.T) {
	for name, c := range map[string]struct{ change, want string }{"key": {`UPDATE users SET name = 'new'`, "new"}, "sweep": {`TRUNCATE users`, "absent"}} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			open := func() (*nearcache.Client, *nearcache.Tagged[string]) {
				client := w.client("user:")
				users, err := nearcache.NewTagged(client, w.users(), func(string) []string { return []string{"all"} })
				check(t, err)
				return client, users
			}
			leaving, closing := open()
			staying, users := open()
			w.reads(users, "old")
			run(t, w.pool, c.change)
			outbox, err := postgres.Open(w.pool, postgres.Options{})
			check(t, err)
			r, err := source.Start(interrupted{outbox, func() { _ = closing.Close(t.Context()) }}, leaving, brisk) // no load runs
			check(t, err)
			t.Cleanup(func() {
				ctx := context.WithoutCancel(t.Context())
				check(t, errors.Join(r.Close(ctx), outbox.Close(ctx)))
			})
			eventually(t, "the delivery", func() bool { return r.Stats().Delivered > 0 })
			relay(t, w.pool, staying, brisk)
			w.reads(users, c.want)
		})
	}
}

// A reopening client closes a cache before a delivery, and opens it again before that returns.
type reopening struct {
	*nearcache.Client
	closeCache, openCache func()
}

func (c *reopening) Invalidate(ctx context.Context, keys ...string) error {
	c.closeCache()
	defer c.openCache()
	return c.Client.Invalidate(ctx, keys...)
}

// The new cache has the claim of the closed one, but the delivery has reached neither.
func TestReopenedCacheLosesNoChange(t *testing.T) {
	w := newWorld(t)
	open := func(client *nearcache.Client) *nearcache.Tagged[string] {
		users, err := nearcache.NewTagged(client, w.users(), func(string) []string { return []string{"all"} })
		if err != nil {
			t.Error(err)
		}
		return users
	}
	client := w.client("user:")
	closing, users := open(client), open(w.client("user:"))
	w.reads(users, "old")
	run(t, w.pool, `UPDATE users SET name = 'new'`)
	relay(t, w.pool, &reopening{
		Client:     client,
		closeCache: sync.OnceFunc(func() { _ = closing.Close(t.Context()) }), // no load runs
		openCache:  sync.OnceFunc(func() { open(client) }),
	}, brisk)
	w.awaitEmpty("outbox")
	name, err := users.Get(t.Context(), "1", nearcache.Fresh())
	if check(t, err); name != "new" {
		t.Errorf("another node reads %q after the delivery", name)
	}
}

// A service with a cache per tenant may close one during every batch.
func TestClosedCacheHoldsUpNoOtherKey(t *testing.T) {
	w := newWorld(t)
	client, config := w.client("user:", "tenant:"), w.users()
	config.Prefix = "tenant:"
	var tenant *nearcache.Tagged[string]
	open := func() {
		var err error
		if tenant, err = nearcache.NewTagged(client, config, func(string) []string { return nil }); err != nil {
			t.Error(err)
		}
	}
	open()
	var batches atomic.Int32
	closeTenant := func() { batches.Add(1); _ = tenant.Close(t.Context()) } // no load runs
	run(t, w.pool, `UPDATE users SET name = 'new'`)
	r := relay(t, w.pool, &reopening{client, closeTenant, open}, brisk)
	eventually(t, "the delivery", func() bool { return r.Stats().Delivered > 0 || batches.Load() > 1 })
	if batches.Load() > 1 {
		t.Error("the relay has delivered the key of another cache again")
	}
}

// After a blue-green switch or a restore, the IDs of a relay's claims are unknown, or belong to another service.
func TestRelayRegistersAgainInAnotherDatabase(t *testing.T) {
	pool := database(t)
	d := newDriver(t, pool, "user:")
	check(t, d.take())
	run(t, pool, `DROP SCHEMA nearcache CASCADE`)
	check(t, postgres.Install(t.Context(), pool, ""))
	run(t, pool, `INSERT INTO nearcache.claims (prefix, kind, renewed) VALUES ('cart:', 'tagged', now()); SELECT nearcache.announce('user:1', 'cart:1')`)
	check(t, d.take())
	if handoffs := count(t, pool, "handoffs"); handoffs != 1 || !slices.Equal(d.keys, []string{"user:1"}) {
		t.Errorf("the relay has delivered %q as its own keys, and handed off %d", d.keys, handoffs)
	}
}
