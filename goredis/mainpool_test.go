package goredis_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// A blockedPool is a main pool whose only connection is taken, and for which two calls wait.
type blockedPool struct {
	t       *testing.T
	node    *redis.Client
	calls   sync.WaitGroup
	release func()
}

func blockPool(t *testing.T, node *redis.Client) *blockedPool {
	conn := node.Conn()
	check(t, conn.Ping(t.Context()).Err())
	p := &blockedPool{t: t, node: node}
	p.release = sync.OnceFunc(func() {
		check(t, conn.Close())
		p.calls.Wait()
	})
	t.Cleanup(p.release)
	for range 2 {
		p.wantQueued("PING", func() { node.Ping(t.Context()) })
	}
	return p
}

// wantQueued starts a call, and waits until it has joined the queue.
func (p *blockedPool) wantQueued(what string, call func()) {
	p.t.Helper()
	before := p.node.PoolStats().PendingRequests
	p.calls.Go(call)
	testutil.Eventually(p.t, what+" waits for the main pool", func() bool {
		return p.node.PoolStats().PendingRequests > before
	})
}

func TestFillsBypassOnlyAJammedPool(t *testing.T) {
	t.Parallel()
	t.Run("server", func(t *testing.T) {
		options := optionsOf(redistest.Start(t, redistest.Config{}))
		options.PoolSize, options.PoolTimeout = 1, time.Hour
		rdb := redis.NewClient(options)
		t.Cleanup(func() { _ = rdb.Close() })
		testJammedPool(t, rdb, rdb)
	})
	t.Run("cluster", func(t *testing.T) {
		cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
		rdb := redis.NewClusterClient(&redis.ClusterOptions{
			Addrs: cluster.Addresses(), ReadTimeout: slow, PoolSize: 1, PoolTimeout: time.Hour,
		})
		t.Cleanup(func() { _ = rdb.Close() })
		node, err := rdb.MasterForKey(t.Context(), "{slot}")
		check(t, err)
		testJammedPool(t, rdb, node)
	})
}

func testJammedPool(t *testing.T, rdb redis.UniversalClient, node *redis.Client) {
	near := attachWith(t, rdb, patient)
	ctx, cancel := context.WithTimeout(t.Context(), testutil.Patience)
	defer cancel()
	get := func(ctx context.Context, key string) error { return rdb.Get(ctx, "test:{slot}"+key).Err() }
	fill := func(key string) { untilHit(t, near, func() { check(t, get(ctx, key), redis.Nil) }) }
	fill("cached")

	pool := blockPool(t, node)
	leaving, leave := context.WithCancel(ctx)
	left := make(chan error, 1)
	pool.wantQueued("a fill in a burst", func() { left <- get(leaving, "cancelled") })
	leave()
	check(t, <-left, context.Canceled)
	pool.wantQueued("a fill after a cancellation", func() { _ = get(ctx, "burst") })

	testutil.Eventually(t, "a fill gets through after a timeout", func() bool {
		short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()
		return errors.Is(get(short, "impatient"), redis.Nil)
	})
	fill("jammed")
	pool.wantQueued("a read that does not fill", func() { _ = get(goredis.Fresh(ctx), "cached") })

	pool.release()
	fill("recovered")
	blockPool(t, node).wantQueued("a fill in a later burst", func() { _ = get(ctx, "later") })
}
