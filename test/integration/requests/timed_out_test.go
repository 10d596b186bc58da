package requests_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A handler takes context.Canceled for a client that has left, and reports nothing. So a read that times out must not
// match the cancellation of another request, with which its loader has shared a query.

var errOthersCancellation = fmt.Errorf("the shared query: %w", context.Canceled)

func wantOnlyTimeout(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		t.Errorf("the read has returned %v, which must match only its timeout", err)
	}
	Mentions(t, err, errOthersCancellation.Error())
}

// readInAHang makes a read whose hedged load fails, and which times out before its fetch does.
func readInAHang(t *testing.T, failure error, read func(context.Context, *nearcache.Cache[string]) error) error {
	server := StartMemory(t)
	route, options := server.Server.NewRoute(), OptionsFor(server)
	options.Redis = route.Option()
	cache := NewCache(t, Open(t, options), nearcache.Config[string]{
		Load: func(context.Context, string) (string, error) { return "", failure },
	})
	route.Freeze(memory.All)
	defer route.Freeze(memory.None)
	ctx, cancel := context.WithTimeout(t.Context(), 800*time.Millisecond)
	defer cancel()
	return read(ctx, cache)
}

func TestErrorOfAHedgedLoadIsKeptUnlessItIsACancellation(t *testing.T) {
	t.Parallel()
	for name, read := range map[string]func(context.Context, *nearcache.Cache[string]) error{
		"Get": func(ctx context.Context, c *nearcache.Cache[string]) error { return errorOf(c.Get(ctx, "a")) },
		"GetMany": func(ctx context.Context, c *nearcache.Cache[string]) error {
			_, err := c.GetMany(ctx, []string{"a", "b"})
			return err
		},
	} {
		RunVirtual(t, name+", a cancellation", func(t *testing.T) {
			wantOnlyTimeout(t, readInAHang(t, errOthersCancellation, read))
		})
		RunVirtual(t, name+", another failure", func(t *testing.T) {
			down := errors.New("the database is down")
			if err := readInAHang(t, down, read); !errors.Is(err, down) || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("the read has returned %v, which must match its timeout and the failure", err)
			}
		})
	}
}

// A batch retries a key only when its other keys have ended, and by then it has no time left.
func TestBatchThatTimesOutGetsNoOtherRequestsCancellation(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache := newNode(t, StartMemory(t), nearcache.Config[string]{Load: func(ctx context.Context, key string) (string, error) {
			if key == "shared" {
				return "", errOthersCancellation
			}
			return key, background.Pause(ctx, queryTime)
		}})
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		_, err := cache.GetMany(ctx, []string{"shared", "slow"})
		wantOnlyTimeout(t, err)
	})
}
