package causality_test

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/session"
)

func (f *fleet) guard(client *nearcache.Client) *session.Guard {
	guard, err := session.New(session.Options{Clients: []*nearcache.Client{client}})
	Check(f, err)
	return guard
}

// beginUnfenced begins a request with a token on the reading node. Its fence must fail.
func (f *fleet) beginUnfenced(ctx context.Context, token string) context.Context {
	ctx, err := f.guard(f.reader).Begin(ctx, token)
	if err == nil {
		f.Error("the fence succeeded")
	}
	return ctx
}

func TestASessionReadsItsWriteWhileRedisIsDown(t *testing.T) {
	for name, open := range loaded {
		RunVirtual(t, name, func(t *testing.T) {
			f := newFleet(t)
			a, guard := open(f), f.guard(f.writer)
			f.stopRedis()
			f.settle(a)
			post, err := guard.Begin(t.Context(), "")
			Check(t, err)
			if err := a.write(post, "new"); !errors.Is(err, nearcache.ErrPending) {
				t.Fatalf("the write returned %v", err)
			}
			time.Sleep(50 * ms)
			get := f.beginUnfenced(t.Context(), guard.Token(post))
			if got := a.value(t.Context()); got != "old" {
				t.Errorf("another request read %q, so the session has cleared L1", got)
			}
			if got := a.value(get); got != "new" {
				t.Errorf("the session read %q", got)
			}
		})
	}
}

func TestASessionLoadsAnItemOnceWhileRedisIsDown(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t)
		var source Versions
		cache := StringCache(t, f.reader, source.Load)
		f.stopRedis()
		request := f.beginUnfenced(t.Context(), "1000")
		for range 100 {
			time.Sleep(ms)
			_, err := cache.Get(request, key)
			Check(t, err)
		}
		if n := source.Loads.Load(); n != 1 {
			t.Errorf("100 reads made %d loads", n)
		}
	})
}

// A loader calls an HTTP handler of its own process, whose middleware begins a session.
func TestASessionInsideALoaderKeepsTheLoadersContext(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t, degraded)
		var loads atomic.Int64
		tokens := StringCache(t, f.reader, func(ctx context.Context, key string) (string, error) {
			nearcache.LimitTTL(f.beginUnfenced(ctx, "1000"), key, 2*time.Second)
			return strconv.FormatInt(loads.Add(1), 10), nil
		})
		Want(t, tokens, key, "1")
		time.Sleep(30 * time.Second)
		Want(t, tokens, key, "2")
	})
}
