// Package librarytest runs libraries that are written for go-redis on a client with a memory, unchanged.
package librarytest_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-redis/cache/v9"
	"github.com/go-redis/redis_rate/v10"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/tracking"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

// attached is a client with a memory for everything that the libraries store here.
func attached(t *testing.T, server *redistest.Server) (*redis.Client, *goredis.Near) {
	t.Helper()
	rdb := redis.NewClient(&redis.Options{Addr: server.Alias(), ReadTimeout: time.Minute})
	var near *goredis.Near
	var err error
	testutil.Eventually(t, "Redis answers within the default timeouts", func() bool {
		near, err = goredis.Attach(t.Context(), rdb, "cache:", "lock:", "rate:", "asynq:")
		return !errors.Is(err, tracking.ErrLinkDown)
	})
	testutil.Check(t, err)
	t.Cleanup(func() {
		if err := errors.Join(near.Close(context.WithoutCancel(t.Context())), rdb.Close()); err != nil {
			t.Error(err)
		}
	})
	return rdb, near
}

func hits(near *goredis.Near) uint64 { return near.Client().Stats().Caches["rueidis"].LocalHits }

type user struct{ Name string }

// go-redis/cache reads from memory, and sees what another process sets.
func TestCache(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	rdb, near := attached(t, server)
	ctx := t.Context()
	users := cache.New(&cache.Options{Redis: rdb})
	loads := 0
	read := func() (u user) {
		t.Helper()
		err := users.Once(&cache.Item{Ctx: ctx, Key: "cache:ada", Value: &u, TTL: time.Hour, Do: func(*cache.Item) (any, error) {
			loads++
			return user{"Ada"}, nil
		}})
		if err != nil {
			t.Fatal(err)
		}
		return u
	}
	for hits(near) < 100 {
		if u := read(); u.Name != "Ada" {
			t.Fatalf("read %+v", u)
		}
	}
	if loads != 1 {
		t.Errorf("%d loads", loads)
	}
	other := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer other.Close()
	if err := cache.New(&cache.Options{Redis: other}).Set(&cache.Item{Ctx: ctx, Key: "cache:ada", Value: user{"Grace"}, TTL: time.Hour}); err != nil {
		t.Fatal(err)
	}
	var u user
	if err := users.Get(goredis.Fresh(ctx), "cache:ada", &u); err != nil || u.Name != "Grace" {
		t.Errorf("read %+v after another process set Grace: %v", u, err)
	}
	if err := users.Delete(ctx, "cache:ada"); err != nil {
		t.Fatal(err)
	}
	if err := users.Get(ctx, "cache:ada", &u); !errors.Is(err, cache.ErrCacheMiss) {
		t.Errorf("after Delete: %+v, %v", u, err)
	}
}

// lasting is a TTL that no test reaches. redsync also gives each command a twentieth of it.
var lasting = redsync.WithExpiry(time.Hour)

// Locks of redsync exclude each other even if memory may hold them: Redis takes them and gives them back.
func TestLock(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	var inside, most atomic.Int64
	var all sync.WaitGroup
	for range 3 { // processes, each with a memory
		rdb, _ := attached(t, server)
		locks := redsync.New(redsyncredis.NewPool(rdb))
		for range 4 {
			all.Go(func() {
				for range 10 {
					lock := locks.NewMutex("lock:one", lasting, redsync.WithTries(100_000), redsync.WithRetryDelay(time.Millisecond))
					if err := lock.LockContext(t.Context()); err != nil {
						t.Error(err)
						return
					}
					if n := inside.Add(1); n > most.Load() {
						most.Store(n)
					}
					if ok, err := lock.ValidContext(goredis.FromRedis(t.Context())); !ok || err != nil { //nolint:staticcheck // deprecated, and the only one that reads
						t.Errorf("the holder's lock is not valid: %v", err)
					}
					inside.Add(-1)
					if ok, err := lock.UnlockContext(t.Context()); !ok || err != nil {
						t.Errorf("the holder does not give the lock back: %v", err)
					}
				}
			})
		}
	}
	all.Wait()
	if most.Load() != 1 {
		t.Errorf("%d held the lock at once", most.Load())
	}
}

// A lock that another process has taken over is not valid any more, if its holder asks Redis.
func TestLostLock(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	rdb, near := attached(t, server)
	lock := redsync.New(redsyncredis.NewPool(rdb)).NewMutex("lock:one", lasting)
	if err := lock.LockContext(t.Context()); err != nil {
		t.Fatal(err)
	}
	for hits(near) == 0 {
		if ok, err := lock.ValidContext(t.Context()); !ok || err != nil { //nolint:staticcheck // deprecated, and the only one that reads
			t.Fatalf("the holder's lock is not valid: %v", err)
		}
	}
	server.Do(t, "SET", "lock:one", "somebody else's")
	for name, ctx := range map[string]context.Context{"fresh": goredis.Fresh(t.Context()), "from Redis": goredis.FromRedis(t.Context())} {
		if ok, _ := lock.ValidContext(ctx); ok { //nolint:staticcheck // deprecated, and the only one that reads
			t.Errorf("%s: the lock is valid, and somebody else has it", name)
		}
	}
}

// The limits of redis_rate hold for all processes together: scripts count in Redis.
func TestRate(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	allowed := 0
	for process := range 3 {
		rdb, _ := attached(t, server)
		limiter := redis_rate.NewLimiter(rdb)
		for range 10 {
			result, err := limiter.Allow(t.Context(), "everybody", redis_rate.PerHour(7))
			if err != nil {
				t.Fatalf("process %d: %v", process, err)
			}
			allowed += result.Allowed
		}
	}
	if allowed != 7 {
		t.Errorf("%d are allowed, want 7", allowed)
	}
}
