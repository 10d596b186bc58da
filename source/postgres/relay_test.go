package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/source"
	"github.com/go-nearcache/nearcache/source/postgres"
)

// memory is a target that notes what it forgets.
type memory struct {
	mu      sync.Mutex
	refuse  func(key string) error // nil: nothing is refused
	seen    map[string]int
	changed chan struct{} // closed at the next change
}

func newMemory() *memory { return &memory{seen: make(map[string]int), changed: make(chan struct{})} }

func (m *memory) Invalidate(_ context.Context, keys ...string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	var failures []error
	for _, key := range keys {
		if m.refuse != nil {
			if err := m.refuse(key); err != nil {
				failures = append(failures, &nearcache.KeyError{Key: key, Err: err})
				continue
			}
		}
		m.seen[key]++
	}
	close(m.changed)
	m.changed = make(chan struct{})
	return errors.Join(failures...)
}

func (m *memory) InvalidatePrefix(ctx context.Context, prefix string) error {
	return m.Invalidate(ctx, prefix+"*")
}

func (m *memory) refuses(refuse func(string) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.refuse = refuse
}

func (m *memory) await(t *testing.T, keys ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for _, key := range keys {
		for {
			m.mu.Lock()
			seen, changed := m.seen[key], m.changed
			m.mu.Unlock()
			if seen > 0 {
				break
			}
			select {
			case <-changed:
			case <-ctx.Done():
				t.Fatalf("%q was never forgotten", key)
			}
		}
	}
}

func relay(t testing.TB, pool *pgxpool.Pool, target source.Target, options source.Options) *source.Relay {
	t.Helper()
	outbox, err := postgres.Open(pool, postgres.Options{})
	if err != nil {
		t.Fatal(err)
	}
	r, err := source.Start(outbox, target, options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx := context.WithoutCancel(t.Context())
		if err := errors.Join(r.Close(ctx), outbox.Close(ctx)); err != nil {
			t.Error(err)
		}
	})
	return r
}

// The relays have an hour between two looks, so the poller finds what arrives.
func TestCommitWakesTheRelay(t *testing.T) {
	pool := database(t)
	run(t, pool, `SELECT nearcache.watch('users', 'user:{id}')`)
	run(t, pool, `INSERT INTO users VALUES (0)`) // before there was a relay
	target := newMemory()
	relay(t, pool, target, source.Options{Poll: time.Hour})
	target.await(t, "user:0")
	for i := 1; i <= 20; i++ {
		run(t, pool, `INSERT INTO users VALUES ($1)`, i)
		target.await(t, fmt.Sprint("user:", i))
	}
	run(t, pool, `INSERT INTO users SELECT generate_series(100, 5000)`)
	target.await(t, "user:100", "user:5000")
	run(t, pool, `TRUNCATE users`)
	target.await(t, "user:*")
}

func TestOneRefusedKeyHoldsUpNoOther(t *testing.T) {
	pool := database(t)
	target := newMemory()
	target.refuses(func(key string) error {
		if key == "bad" {
			return errors.New("no")
		}
		return nil
	})
	r := relay(t, pool, target, source.Options{Poll: 10 * time.Millisecond})
	run(t, pool, `SELECT nearcache.announce('bad', 'good')`)
	target.await(t, "good")
	run(t, pool, `SELECT nearcache.announce('better')`)
	target.await(t, "better")
	if stats := r.Stats(); stats.Failures == 0 {
		t.Errorf("the refusal was not counted: %+v", stats)
	}
	target.refuses(nil)
	target.await(t, "bad")
}

// Neither waits for the next look at the outbox, which is an hour away: not what can be delivered, and not what could not be.
func TestRefusedKeyHoldsUpNothingBetweenLooks(t *testing.T) {
	pool := database(t)
	target := newMemory()
	target.refuses(func(key string) error {
		if key == "bad" {
			return errors.New("no")
		}
		return nil
	})
	relay(t, pool, target, source.Options{Poll: time.Hour})
	run(t, pool, `SELECT nearcache.announce('bad', 'good')`)
	target.await(t, "good")
	run(t, pool, `SELECT nearcache.announce('better')`)
	target.await(t, "better")
	target.refuses(nil)
	target.await(t, "bad")
}

// An empty prefix cannot be delivered, ever. It is refused, and leaves an outbox that has one.
func TestEmptyPrefixIsNotKept(t *testing.T) {
	pool := database(t)
	_, err := pool.Exec(t.Context(), `SELECT nearcache.announce_prefix('')`)
	if failure, ok := errors.AsType[*pgconn.PgError](err); !ok || failure.Hint == "" {
		t.Errorf("announce_prefix('') = %v, want an error with a hint", err)
	}
	run(t, pool, `INSERT INTO nearcache.outbox (key, prefix) VALUES ('', true)`)
	target := newMemory()
	target.refuses(func(key string) error {
		if key == "*" {
			return fmt.Errorf("%w: it is empty", nearcache.ErrInvalidKey)
		}
		return nil
	})
	relay(t, pool, target, source.Options{Poll: 10 * time.Millisecond})
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for left := 1; left > 0; {
		if err := pool.QueryRow(ctx, `SELECT count(*) FROM nearcache.outbox`).Scan(&left); err != nil {
			t.Fatal(err)
		}
	}
}

// Redis may keep a delivery waiting. Meanwhile the loaders of the program have the whole pool.
func TestDeliveryLeavesThePoolToOthers(t *testing.T) {
	config := database(t).Config()
	config.MaxConns = 1
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	run(t, pool, `SELECT nearcache.announce('a')`)
	outbox, err := postgres.Open(pool, postgres.Options{})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	taken, delivered, err := outbox.Take(ctx, 10, func(ctx context.Context, changes []source.Change) []source.Change {
		if _, err := pool.Exec(ctx, `SELECT 1`); err != nil {
			t.Errorf("during a delivery: %v", err)
		}
		return changes
	})
	if taken != 1 || delivered != 0 || err != nil {
		t.Errorf("Take = %d, %d, %v", taken, delivered, err)
	}
	if got := announced(t, pool, ""); !slices.Equal(got, []string{"a"}) {
		t.Errorf("what was not delivered: %q", got)
	}
}

// What was announced survives every node that was about to deliver it, and the server.
func TestAnnouncementsSurviveFailures(t *testing.T) {
	own := postgrestest.Start(t)
	pool := connect(t, own.URL())
	if err := postgres.Install(t.Context(), pool, ""); err != nil {
		t.Fatal(err)
	}
	target := newMemory()
	tried := make(chan struct{}, 1)
	target.refuses(func(string) error {
		select {
		case tried <- struct{}{}:
		default:
		}
		return errors.New("Redis is away")
	})
	for range 2 {
		relay(t, pool, target, source.Options{Poll: 10 * time.Millisecond})
	}
	run(t, pool, `SELECT nearcache.announce('a')`)
	<-tried
	own.Stop()
	if err := own.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	target.refuses(nil)
	target.await(t, "a")
	// The poller loses its connection.
	run(t, connect(t, own.URL()), `SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()`)
	if _, err := connect(t, own.URL()).Exec(t.Context(), `SELECT nearcache.announce('b')`); err != nil {
		t.Fatal(err)
	}
	target.await(t, "b")
}

// A node that was stopped in the middle of a delivery keeps its announcements no longer than the deadline.
func TestHungNodeLosesItsLocks(t *testing.T) {
	pool := database(t)
	run(t, pool, `SELECT nearcache.announce('a')`)
	hung, err := postgres.Open(pool, postgres.Options{})
	if err != nil {
		t.Fatal(err)
	}
	target := newMemory()
	// On a busy machine the deadline may pass before the node has taken anything.
	for timeout, taken := 200*time.Millisecond, false; !taken; timeout *= 2 {
		if timeout > time.Minute {
			t.Fatalf("nothing was taken: %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		_, _, err = hung.Take(ctx, 10, func(context.Context, []source.Change) []source.Change {
			taken = true
			relay(t, pool, target, source.Options{Poll: 10 * time.Millisecond})
			target.await(t, "a")
			return nil
		})
		cancel()
	}
	if err == nil {
		t.Error("a node that hung past its deadline thinks that it has delivered")
	}
}

func TestOptionsAreChecked(t *testing.T) {
	if _, err := postgres.Open(nil, postgres.Options{}); err == nil {
		t.Error("Open accepts a nil pool")
	}
	for _, options := range []source.Options{{Poll: time.Millisecond}, {Poll: 2 * time.Hour}, {DeliveryTimeout: -1}} {
		if r, err := source.Start(nil, nil, options); err == nil || !strings.Contains(err.Error(), "Options.") {
			t.Errorf("%+v is accepted", options)
			_ = r.Close(t.Context())
		}
	}
}
