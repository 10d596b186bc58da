package librarytest_test

import (
	"context"
	"net"
	"reflect"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/go-redis/redismock/v9"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// These tests run the set-ups of docs/testing.md#miniredis-and-redismock, with timeouts for a busy machine.

func TestTypedSetUpWithMiniredis(t *testing.T) {
	server, ctx := miniredis.RunT(t), t.Context()
	client, err := nearcache.Open(ctx, nearcache.Options{
		Redis:    rueidis.ClientOption{InitAddress: []string{server.Addr()}},
		Prefixes: []string{"user:"}, Tracking: nearcache.Degrade, DegradedTTL: nearcache.NoLocal,
		RemoteTimeout: time.Minute,
	})
	testutil.Check(t, err)
	defer client.Close(ctx)
	users, err := nearcache.New(client, nearcache.Config[string]{Name: "users", Prefix: "user:", TTL: nearcache.DefaultTTL, Codec: nearcache.String()})
	testutil.Check(t, err)

	for _, name := range []string{"Ada", "Grace"} {
		testutil.Check(t, server.Set("user:1", name))
		if got, err := users.Get(ctx, "1"); got != name {
			t.Errorf("got %q and %v, want %q", got, err, name)
		}
	}
}

func TestSetUpWithMiniredis(t *testing.T) {
	server, ctx := miniredis.RunT(t), t.Context()
	option := rueidis.ClientOption{InitAddress: []string{server.Addr()}, DisableCache: true}
	option.Dialer.Timeout = time.Minute
	client, err := nearcache.NewRueidis(option, "user:")
	testutil.Check(t, err)
	defer client.Close()
	if _, ok := nearcache.FromRueidis(client); !ok {
		t.Error("FromRueidis does not know the client")
	}

	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), ReadTimeout: time.Minute})
	defer rdb.Close()
	near, err := goredis.AttachWithOptions(ctx, rdb, nearcache.Options{
		Prefixes: []string{"user:"}, Tracking: nearcache.Degrade, DegradedTTL: nearcache.NoLocal,
		RemoteTimeout: time.Minute,
	})
	testutil.Check(t, err)
	defer near.Close(ctx)

	wantFromBoth := func(want string) {
		t.Helper()
		first, firstErr := client.DoCache(ctx, client.B().Get().Key("user:1").Cache(), time.Hour).ToString()
		second, secondErr := rdb.Get(ctx, "user:1").Result()
		if first != want || second != want {
			t.Errorf("got %q (%v) and %q (%v), want %q", first, firstErr, second, secondErr, want)
		}
	}
	for _, name := range []string{"Ada", "Grace"} {
		testutil.Check(t, server.Set("user:1", name))
		wantFromBoth(name)
	}
	server.SetTTL("user:1", time.Hour)
	server.FastForward(time.Hour)
	wantFromBoth("")
}

func TestSetUpWithRedismock(t *testing.T) {
	ctx := t.Context()
	rdb, mock := redismock.NewClientMock()
	defer rdb.Close()
	defer privateClientOf(mock).Close()
	rdb.AddHook(noDials{t})
	near, err := goredis.AttachWithOptions(ctx, rdb, nearcache.Options{
		Prefixes: []string{"user:"}, Redis: nearcachetest.NewRedis(t).Option(),
		RemoteTimeout: time.Minute,
	})
	testutil.Check(t, err)
	defer near.Close(ctx)

	for _, name := range []string{"Ada", "Grace", "Edsger"} {
		mock.ExpectGet("user:1").SetVal(name)
		testutil.Check(t, near.Client().Fence(ctx))
		if got, err := rdb.Get(ctx, "user:1").Result(); got != name {
			t.Errorf("got %q and %v, want %q", got, err, name)
		}
	}
	testutil.Check(t, mock.ExpectationsWereMet())
}

// privateClientOf returns a second client that redismock makes and never closes. Its goroutines would count as leaks.
func privateClientOf(mock redismock.ClientMock) *redis.Client {
	return (*redis.Client)(reflect.ValueOf(mock).Elem().FieldByName("factory").Elem().UnsafePointer())
}

// noDials is a hook that fails the test instead of dialing.
type noDials struct{ t *testing.T }

func (h noDials) DialHook(redis.DialHook) redis.DialHook {
	return func(_ context.Context, _, address string) (net.Conn, error) {
		h.t.Errorf("the mock's client dials %s", address)
		return nil, net.ErrClosed
	}
}

func (noDials) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (noDials) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}
