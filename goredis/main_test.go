package goredis_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/tracking"
)

// slow is the timeout of the clients here: a busy machine must not look like a server that hangs.
const slow = 30 * time.Second

// patient are the options of a test that needs every hit. A late heartbeat costs none.
var patient = nearcache.Options{MaxStaleness: time.Minute, RemoteTimeout: slow}

// check fails the test on an error, unless it is expected.
func check(t testing.TB, err error, expected ...error) {
	t.Helper()
	if err != nil && !slices.ContainsFunc(expected, func(e error) bool { return errors.Is(err, e) }) {
		t.Fatal(err)
	}
}

// attached is a client with a memory for keys under "test:".
func attached(t testing.TB, options *redis.Options) (*redis.Client, *goredis.Near) {
	t.Helper()
	rdb := redis.NewClient(options)
	t.Cleanup(func() { _ = rdb.Close() })
	return rdb, attach(t, rdb)
}

// attachPatiently calls Attach until Redis answers within the link's deadline. Attach has no option for that second.
func attachPatiently(t testing.TB, rdb redis.UniversalClient) (near *goredis.Near, err error) {
	t.Helper()
	testutil.Eventually(t, "Redis answers within the link's deadline", func() bool {
		near, err = goredis.Attach(t.Context(), rdb, "test:")
		return !errors.Is(err, tracking.ErrLinkDown)
	})
	return near, err
}

func attach(t testing.TB, rdb redis.UniversalClient) *goredis.Near {
	t.Helper()
	near, err := attachPatiently(t, rdb)
	check(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testutil.Patience)
		defer cancel()
		if err := near.Close(ctx); err != nil {
			t.Error(err)
		}
	})
	return near
}

// attachWith is attach with options besides Redis and Prefixes.
func attachWith(t testing.TB, rdb redis.UniversalClient, options nearcache.Options) *goredis.Near {
	t.Helper()
	connects, err := goredis.Options(rdb)
	check(t, err)
	options.Redis, options.Prefixes = connects.Redis, []string{"test:"}
	client, err := nearcache.Open(t.Context(), options)
	check(t, err)
	t.Cleanup(func() { check(t, client.Close(context.Background())) })
	near, err := goredis.AttachTo(client, rdb)
	check(t, err)
	return near
}

func plainClient(t testing.TB, server *redistest.Server) *redis.Client {
	rdb := redis.NewClient(optionsOf(server))
	t.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

func optionsOf(server *redistest.Server) *redis.Options {
	return &redis.Options{Addr: server.ClientOption().InitAddress[0], ReadTimeout: slow}
}

// hits is how many reads memory has answered.
func hits(near *goredis.Near) (n uint64) {
	for _, client := range near.Clients() {
		n += client.Stats().Caches["rueidis"].LocalHits
	}
	return n
}

// hold has memory answer GET of a key, after the push of every earlier write has arrived.
func hold(t testing.TB, near *goredis.Near, rdb *redis.Client, key string) {
	t.Helper()
	testutil.Eventually(t, "a fence", func() bool { return near.Client().Fence(t.Context()) == nil })
	untilHit(t, near, func() { check(t, rdb.Get(t.Context(), key).Err()) })
}

// untilHit repeats a read until memory has answered it.
func untilHit(t testing.TB, near *goredis.Near, read func()) {
	t.Helper()
	testutil.Eventually(t, "a hit", func() bool {
		before := hits(near)
		read()
		return hits(near) > before
	})
}
