package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	internal "github.com/go-nearcache/nearcache/internal/base/relay"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/source"
	"github.com/go-nearcache/nearcache/source/postgres"
)

var (
	quiet = slog.New(slog.DiscardHandler)
	brisk = source.Options{Poll: 20 * time.Millisecond, Logger: quiet}
)

// A world is a database with a watched table of users, and a Redis.
type world struct {
	testing.TB
	pool  *pgxpool.Pool
	redis *redistest.Server
}

func newWorld(t testing.TB) world {
	w := world{t, database(t), redistest.Start(t, redistest.Config{})}
	run(t, w.pool, `INSERT INTO users VALUES (1, NULL, 'old'); `+watchUsers)
	return w
}

func (w world) open(options nearcache.Options) *nearcache.Client {
	options.Logger, options.RemoteTimeout = quiet, time.Minute
	client, err := nearcache.Open(w.Context(), options)
	check(w, err)
	w.Cleanup(func() { check(w, client.Close(context.WithoutCancel(w.Context()))) })
	return client
}

func (w world) client(prefixes ...string) *nearcache.Client {
	return w.open(nearcache.Options{Redis: rueidis.ClientOption{InitAddress: []string{w.redis.Addr()}}, Prefixes: prefixes})
}

func (w world) users() nearcache.Config[string] {
	return nearcache.Config[string]{Name: "users", Prefix: "user:", TTL: time.Hour, LoadTimeout: time.Minute,
		Load: func(ctx context.Context, id string) (name string, err error) {
			err = w.pool.QueryRow(ctx, `SELECT coalesce(min(name), 'absent') FROM users WHERE id = $1::text::bigint`, id).Scan(&name)
			return name, err
		}}
}

func (w world) reads(users cachetest.Items[string], want string) {
	w.Helper()
	eventually(w, "a read of "+want, func() bool {
		name, err := users.Get(w.Context(), "1")
		return err == nil && name == want
	})
}

func (w world) set(keys ...string) {
	for _, key := range keys {
		check(w, w.redis.Command(w.Context(), "SET", key, "x").Error())
	}
}

func (w world) has(key string) bool {
	n, err := w.redis.Command(w.Context(), "EXISTS", key).AsInt64()
	check(w, err)
	return n == 1
}

func (w world) awaitEmpty(tables ...string) {
	w.Helper()
	for _, table := range tables {
		eventually(w, table+" is empty", func() bool { return value[int](w, w.pool, `SELECT count(*) FROM ONLY nearcache.`+table) == 0 })
	}
}

// register returns a store with the client's claims, which no relay drives.
func (w world) register(client *nearcache.Client) internal.Store {
	outbox, err := postgres.Open(w.pool, postgres.Options{})
	check(w, err)
	store := outbox.Routing()
	check(w, store.Register(w.Context(), extension.RelayClientOf(client).Claims()))
	return store
}

func TestRelayDeletesOnlyKeysOfCaches(t *testing.T) {
	w := newWorld(t)
	run(t, w.pool, `SELECT nearcache.watch('users', 'user:{id}', 'user:{name}:profile')`)
	w.set("jobs:mail", "jobs:post", "user:1", "user:1:cart", "user:ann:profile", "app:cached:1", "app:queue")
	client := w.client("user:", "app:cached:")
	relay(t, w.pool, client, brisk)
	eventually(t, "the registration", func() bool { return value[int](t, w.pool, `SELECT count(*) FROM nearcache.claims`) == 2 })
	run(t, w.pool, `SELECT nearcache.announce('jobs:post'), nearcache.announce_prefix('j'), nearcache.announce_prefix('app:'); TRUNCATE users`)
	w.awaitEmpty("outbox", "sweeps")
	for key, want := range map[string]bool{
		"jobs:mail": true, "jobs:post": true, "user:1:cart": true, "app:queue": true, "user:1": false, "user:ann:profile": false, "app:cached:1": false,
	} {
		if w.has(key) != want {
			t.Errorf("%s exists: %v, want %v", key, !want, want)
		}
	}
	eventually(t, "the report", func() bool {
		health := client.Health()
		return health.Source.Unclaimed == 3 && strings.Contains(health.Reason, "no relay's client caches")
	})
}

func TestAllKeysClaimsOnlyItsCaches(t *testing.T) {
	w := newWorld(t)
	w.set("jobs:mail", "user:1")
	client := w.client(nearcache.AllKeys)
	_, err := nearcache.New(client, w.users())
	check(t, err)
	w.register(client)
	relay(t, w.pool, client, brisk)
	run(t, w.pool, `SELECT nearcache.announce('jobs:mail', 'user:1')`)
	w.awaitEmpty("outbox")
	if w.has("user:1") || !w.has("jobs:mail") {
		t.Errorf("the cache's key exists: %v; the foreign key exists: %v", w.has("user:1"), w.has("jobs:mail"))
	}
}

// The reply to TakeSweep may be lost. The first step, which empties Tagged caches, must still run.
func TestSweepWithoutProgressStartsAgain(t *testing.T) {
	w := newWorld(t)
	store := w.register(w.client("user:"))
	run(t, w.pool, `TRUNCATE users`)
	for attempt := range 2 {
		if sweep, err := store.TakeSweep(t.Context(), time.Hour); err != nil || sweep == nil || !sweep.First {
			t.Errorf("attempt %d: %+v, %v", attempt, sweep, err)
		}
	}
}

func TestUnclaimedChangeWaitsForItsCache(t *testing.T) {
	w := newWorld(t)
	w.set("cart:1", "cart:2", "cart:expired")
	relay(t, w.pool, w.client("user:"), brisk)
	run(t, w.pool, `SELECT nearcache.announce('cart:1', 'cart:expired'), nearcache.announce_prefix('cart:2')`)
	w.awaitEmpty("outbox")
	run(t, w.pool, `UPDATE nearcache.unclaimed SET parked = parked - interval '61 minutes' WHERE key = 'cart:expired'`)
	w.register(w.client("other:"))
	w.register(w.client("cart:")) // the first relay then delivers for this service
	eventually(t, "the deletions", func() bool { return !w.has("cart:1") && !w.has("cart:2") })
	w.awaitEmpty("outbox", "unclaimed")
	if !w.has("cart:expired") {
		t.Error("an unclaimed change was kept for more than an hour")
	}
}

// Another service's relay takes every row. The cache's own relay starts afterwards.
func TestEveryKindOfCacheIsReached(t *testing.T) {
	type opener func(world) (*nearcache.Client, cachetest.Items[string], error)
	plain := func(change func(*nearcache.Config[string])) opener {
		return func(w world) (*nearcache.Client, cachetest.Items[string], error) {
			client, config := w.client("user:"), w.users()
			change(&config)
			cache, err := nearcache.New(client, config)
			return client, cache, err
		}
	}
	besideReplica := func(c *nearcache.Config[string]) { // the replica never gets a change
		primary := c.Load
		c.SourceLag = time.Minute
		c.Load = func(ctx context.Context, id string) (string, error) {
			if nearcache.NeedsPrimary(ctx) {
				return primary(ctx, id)
			}
			return "old", nil
		}
	}
	for name, c := range map[string]struct {
		open   opener
		marker string // that the deletion of user:1 must leave
	}{
		"SourceLag":    {plain(func(c *nearcache.Config[string]) { c.SourceLag = time.Minute }), l2.ReservedPrefix + "lag"},
		"NeedsPrimary": {open: plain(besideReplica)},
		"Tagged with NeedsPrimary": {open: func(w world) (*nearcache.Client, cachetest.Items[string], error) {
			client, config := w.client("user:"), w.users()
			besideReplica(&config)
			cache, err := nearcache.NewTagged(client, config, func(string) []string { return []string{"all"} })
			return client, cache, err
		}},
		"FailSafe": {plain(func(c *nearcache.Config[string]) { c.FailSafe.MaxAge = time.Hour }), l2.GoneSuffix},
		"Tagged": {open: func(w world) (*nearcache.Client, cachetest.Items[string], error) {
			client := w.client("user:")
			cache, err := nearcache.NewTagged(client, w.users(), func(string) []string { return []string{"all"} })
			return client, cache, err
		}},
		"Bus": {open: func(w world) (*nearcache.Client, cachetest.Items[string], error) {
			client := w.open(nearcache.Options{Bus: newBus(w)})
			cache, err := nearcache.New(client, w.users())
			return client, cache, err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			client, users, err := c.open(w)
			check(t, err)
			w.register(client)
			relay(t, w.pool, w.client("invoice:"), brisk)
			for _, step := range [][2]string{{`SELECT`, "old"}, {`UPDATE users SET name = 'new'`, "new"}, {`TRUNCATE users`, "absent"}} {
				run(t, w.pool, step[0])
				w.awaitEmpty("outbox", "sweeps WHERE claim IS NULL")
				own := relay(t, w.pool, client, brisk)
				w.awaitEmpty("handoffs", "sweeps")
				check(t, own.Close(t.Context()))
				w.reads(users, step[1])
			}
			if c.marker != "" && !w.has(l2.CompanionKey("user:1", c.marker)) {
				t.Error("the deletion has left no marker")
			}
		})
	}
}

func newBus(w world) *broadcast.Bus {
	return joinBus(w, broadcast.NewNetwork(broadcast.NetworkOptions{}))
}

func joinBus(w world, network *broadcast.Network) *broadcast.Bus {
	bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
	check(w, err)
	w.Cleanup(func() { check(w, bus.Close(context.WithoutCancel(w.Context()))) })
	return bus
}

// A relay delivers a change before it can know that the cache is Tagged.
func TestNewTaggedCacheMissesNothing(t *testing.T) {
	w := newWorld(t)
	relay(t, w.pool, w.client("user:"), brisk)
	client := w.client("user:")
	users, err := nearcache.NewTagged(client, w.users(), func(string) []string { return nil })
	check(t, err)
	w.reads(users, "old")
	run(t, w.pool, `UPDATE users SET name = 'new'`)
	w.awaitEmpty("outbox")
	relay(t, w.pool, client, brisk)
	w.reads(users, "new")
}

func TestSweepResumesOnAnotherRelay(t *testing.T) {
	w := newWorld(t)
	fill := func() {
		check(t, w.redis.Command(t.Context(), "EVAL", `for i = 1, 5000 do redis.call('SET', 'user:' .. i, '') end return 1`, "0").Error())
	}
	client := w.client("user:")
	stores := []internal.Store{w.register(client), w.register(client)}
	// sweep makes steps of one batch, on each relay in turn.
	sweep := func(most int) (steps int) {
		for done := false; !done && steps < most; steps++ {
			store := stores[steps%2]
			sweep, err := store.TakeSweep(t.Context(), time.Hour)
			check(t, err)
			if other, err := stores[1-steps%2].TakeSweep(t.Context(), time.Hour); other != nil || err != nil {
				t.Fatalf("a leased sweep was taken: %v, %v", other, err)
			}
			eventually(t, "a step", func() bool { return extension.RelayClientOf(client).Step(t.Context(), sweep, time.Now()) == nil })
			check(t, store.SaveSweep(t.Context(), sweep, 0))
			done = sweep.Done
		}
		return steps
	}
	fill()
	check(t, w.redis.Command(t.Context(), "EVAL", `for i = 1, 5000 do redis.call('SET', 'other:' .. i, '') end return 1`, "0").Error())
	run(t, w.pool, `TRUNCATE users; TRUNCATE users`)
	if steps := sweep(100); steps < 10 || steps > 30 {
		t.Errorf("10,000 keys took %d steps of 500", steps)
	}
	w.awaitEmpty("sweeps")

	run(t, w.pool, `TRUNCATE users`)
	sweep(5)
	check(t, w.redis.RestartEmpty(t.Context())) // which makes the cursor meaningless
	fill()
	sweep(100)
	if left, err := w.redis.Command(t.Context(), "KEYS", "user:*").AsStrSlice(); len(left) > 0 || err != nil {
		t.Errorf("%d keys are left: %v", len(left), err)
	}
}

func TestStuckSweepHoldsUpNoKeyAndIsVisible(t *testing.T) {
	w := newWorld(t)
	w.set("user:1", "user:2")
	check(t, w.redis.Command(t.Context(), "ACL", "SETUSER", "default", "-scan").Error())
	client := w.client("user:")
	w.register(client)
	run(t, w.pool, `TRUNCATE users; UPDATE nearcache.sweeps SET announced = announced - interval '1 hour'`)
	relay(t, w.pool, client, brisk)
	eventually(t, "the report", func() bool {
		health := client.Health()
		return health.Source.OldestAge > 59*time.Minute && health.Source.Failures > 0 && strings.Contains(health.Reason, "NOPERM")
	})
	run(t, w.pool, `INSERT INTO users VALUES (2)`)
	eventually(t, "the single key", func() bool { return !w.has("user:2") })
	check(t, w.redis.Command(t.Context(), "ACL", "SETUSER", "default", "+scan").Error())
	eventually(t, "the recovery", func() bool {
		return !w.has("user:1") && client.Stats().Source.OldestAge == 0 && client.Health().Reason == ""
	})
}

func TestHealthNamesTheRemedy(t *testing.T) {
	w := newWorld(t)
	role, asRole := newRole(t, w.pool, "relay")
	client := w.client("user:")
	r := relay(t, asRole, client, brisk)
	says := func(want string) {
		t.Helper()
		eventually(t, "the reason "+want, func() bool { return strings.Contains(client.Health().Reason, want) })
	}
	grant := `GRANT SELECT, INSERT, UPDATE, DELETE ON nearcache.outbox TO ` + role
	says(grant)
	run(t, w.pool, grant+`; DROP TRIGGER nearcache_update ON users`)
	says(`lacks its trigger nearcache_update on public.users: SELECT nearcache.watch('public.users', 'user:{id}')`)
	check(t, r.Close(t.Context()))
	if stats := client.Stats().Source; stats.Relays != 0 || stats.Problems != nil || stats.Failures == 0 {
		t.Errorf("after Close: %+v", stats)
	}
}

func TestStoppedServiceIsReportedByOthers(t *testing.T) {
	w := newWorld(t)
	stopped, running := w.client("user:"), w.client("invoice:")
	_, err := nearcache.NewTagged(stopped, w.users(), func(string) []string { return nil })
	check(t, err)
	w.register(stopped)
	run(t, w.pool, `INSERT INTO nearcache.outbox (key, announced) VALUES ('user:1', now() - interval '1 minute')`)
	relay(t, w.pool, running, brisk)
	eventually(t, "the report", func() bool {
		return strings.Contains(running.Health().Reason, "'user:' (tagged) wait for its own service")
	})
}

// A key that fails stays in the outbox, and keeps its age.
func TestFailedKeyKeepsItsAge(t *testing.T) {
	w := newWorld(t)
	store := w.register(w.client("user:"))
	run(t, w.pool, `INSERT INTO nearcache.outbox (key, announced) VALUES ('user:1', now() - interval '1 hour'), ('user:2', now())`)
	batch, err := store.Take(t.Context(), 10, func(context.Context, []string, []string) []string { return []string{"user:1"} })
	status, statusErr := store.Status(t.Context())
	if err := errors.Join(err, statusErr); err != nil || batch.Delivered != 1 || status.Oldest.IsZero() || time.Since(status.Oldest) < 59*time.Minute {
		t.Errorf("%+v, %+v, %v", batch, status, err)
	}
}

// A relay with a backlog reads forward. It must come back for a transaction that took its IDs early and committed late.
func TestLateCommitIsNotSkipped(t *testing.T) {
	w := newWorld(t)
	store := w.register(w.client("user:"))
	late, err := w.pool.Begin(t.Context())
	check(t, err)
	defer func() { _ = late.Rollback(t.Context()) }() // after a failure
	_, err = late.Exec(t.Context(), `SELECT nearcache.announce('user:late')`)
	check(t, err)
	run(t, w.pool, `SELECT nearcache.announce('user:1', 'user:2')`)
	var keys []string
	for more := true; more; {
		batch, err := store.Take(t.Context(), 2, func(_ context.Context, own, _ []string) []string { keys = append(keys, own...); return nil })
		check(t, err)
		if err := late.Commit(t.Context()); !errors.Is(err, pgx.ErrTxClosed) {
			check(t, err)
		}
		more = batch.More
	}
	if len(keys) != 3 {
		t.Errorf("delivered %q", keys)
	}
}

func TestRelayBehindTransactionPooler(t *testing.T) {
	w := newWorld(t)
	pooled := connect(t, server.Pooler(t, w.pool.Config().ConnConfig.Database))
	check(t, postgres.Install(t.Context(), pooled, ""))
	client := w.client("user:")
	users, err := nearcache.New(client, w.users())
	check(t, err)
	r := relay(t, pooled, client, source.Options{Poll: time.Hour, Logger: quiet})
	for i := range 3 {
		run(t, pooled, fmt.Sprintf(`UPDATE users SET name = '%d'`, i))
		w.reads(users, fmt.Sprint(i))
	}
	check(t, r.Close(t.Context()))
	var left int
	check(t, pooled.QueryRow(t.Context(), `SELECT (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())
		+ (SELECT count(*) FROM pg_listening_channels()) + (SELECT count(*) FROM pg_prepared_statements)`, pgx.QueryExecModeExec).Scan(&left))
	if left != 0 {
		t.Errorf("%d locks, channels and prepared statements stay in the shared session", left)
	}
}
