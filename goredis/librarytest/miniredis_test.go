package librarytest_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// Unit tests often use miniredis, which has no tracking. The error names the options, and a program works with them.
func TestMiniredis(t *testing.T) {
	server, ctx := miniredis.RunT(t), t.Context()
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), ReadTimeout: time.Minute})
	defer rdb.Close()

	var attachErr, rueidisErr error
	testutil.Eventually(t, "miniredis answers within the default timeouts", func() bool {
		began := time.Now()
		_, attachErr = goredis.Attach(ctx, rdb, "user:")
		_, rueidisErr = nearcache.NewRueidis(rueidis.ClientOption{InitAddress: []string{server.Addr()}}, "user:")
		refused := errors.Is(attachErr, nearcache.ErrNoTracking) && errors.Is(rueidisErr, nearcache.ErrNoTracking)
		return refused || time.Since(began) < nearcache.DefaultRemoteTimeout
	})
	for call, err := range map[string]error{"goredis.AttachWithOptions": attachErr, "NewRueidisWithOptions": rueidisErr} {
		for _, word := range []string{"miniredis", "Options.Tracking", "Degrade", "NoLocal", call} {
			if !errors.Is(err, nearcache.ErrNoTracking) || !strings.Contains(err.Error(), word) {
				t.Errorf("want ErrNoTracking that names %s: %v", word, err)
			}
		}
	}

	options, err := goredis.Options(rdb)
	testutil.Check(t, err)
	options.Prefixes, options.RemoteTimeout = []string{"user:"}, time.Minute
	options.Tracking, options.DegradedTTL = nearcache.Degrade, nearcache.NoLocal
	client, err := nearcache.Open(ctx, options)
	testutil.Check(t, err)
	defer client.Close(context.Background())
	_, err = goredis.AttachTo(client, rdb)
	testutil.Check(t, err)
	wrapped, err := client.Rueidis()
	testutil.Check(t, err)
	users, err := nearcache.New(client, nearcache.Config[string]{
		Name: "users", Prefix: "user:", Codec: nearcache.String(),
		Load: func(context.Context, string) (string, error) { return "loaded", nil },
	})
	testutil.Check(t, err)

	wantEverywhere := func(want string) {
		t.Helper()
		typed, typedErr := users.Get(ctx, "1")
		single, singleErr := rdb.Get(ctx, "user:1").Result()
		cached, cachedErr := wrapped.DoCache(ctx, wrapped.B().Get().Key("user:1").Cache(), time.Minute).ToString()
		pipe := rdb.Pipeline()
		piped := pipe.Get(ctx, "user:1")
		_, pipeErr := pipe.Exec(ctx)
		testutil.Check(t, errors.Join(typedErr, singleErr, cachedErr, pipeErr))
		if typed != want || single != want || cached != want || piped.Val() != want {
			t.Errorf("got %q, %q, %q and %q, want %q", typed, single, cached, piped.Val(), want)
		}
	}
	wantEverywhere("loaded")
	testutil.Check(t, server.Set("user:1", "set by the test"))
	wantEverywhere("set by the test")
	testutil.Check(t, rdb.Set(ctx, "user:1", "short-lived", time.Hour).Err())
	wantEverywhere("short-lived")
	server.FastForward(time.Hour)
	wantEverywhere("loaded")
}
