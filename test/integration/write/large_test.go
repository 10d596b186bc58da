package write_test

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const largeBytes = 2 << 20

// A narrowConn takes two seconds to send a large value. It breaks when it receives one, as at the server's output buffer limit.
type narrowConn struct {
	net.Conn
	limited *atomic.Bool
}

func (c narrowConn) Write(b []byte) (int, error) {
	if len(b) > 4096 {
		time.Sleep(2 * time.Second * time.Duration(len(b)) / largeBytes)
	}
	return c.Conn.Write(b)
}

func (c narrowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.limited.Load() && strings.Contains(string(b[:n]), "xxxxxxxx") {
		_ = c.Close()
		return 0, io.EOF
	}
	return n, err
}

// overNarrowNetwork opens a node with one shared connection.
func overNarrowNetwork(t *testing.T, limited bool) (*Memory, *nearcache.Client) {
	server := StartMemory(t)
	server.SetLatency(time.Millisecond)
	options, limit := OptionsFor(server), new(atomic.Bool)
	limit.Store(limited)
	options.Redis.PipelineMultiplex = -1
	options.Redis.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
		c, err := server.Dial()
		return narrowConn{c, limit}, err
	}
	return server, Open(t, options)
}

// beside repeats small calls on several goroutines while large runs. Each must succeed.
func beside(t *testing.T, goroutines int, small func(i int) error, large func()) {
	t.Helper()
	var done atomic.Bool
	var calls sync.WaitGroup
	for i := range goroutines {
		calls.Go(func() {
			for !done.Load() {
				if err := small(i); err != nil {
					t.Errorf("a small call: %v", err)
					return
				}
			}
		})
	}
	time.Sleep(20 * time.Millisecond)
	large()
	done.Store(true)
	calls.Wait()
}

func TestLargeWriteDoesNotFailSmallWrites(t *testing.T) {
	value := strings.Repeat("x", largeBytes)
	for name, write := range map[string]func(context.Context, *nearcache.Cache[string]){
		"Set": func(ctx context.Context, c *nearcache.Cache[string]) { _ = c.Set(ctx, "large", value) },
		"Update": func(ctx context.Context, c *nearcache.Cache[string]) {
			_, _ = c.Update(ctx, "large", func(string, bool) (string, error) { return value, nil })
		},
		"a load": func(ctx context.Context, c *nearcache.Cache[string]) { _, _ = c.Get(ctx, "large") },
	} {
		RunVirtual(t, name, func(t *testing.T) {
			_, client := overNarrowNetwork(t, false)
			cache := StringCache(t, client, func(_ context.Context, key string) (string, error) { return value, nil })
			began := time.Now()
			beside(t, 4, func(int) error { return cache.Set(t.Context(), "small", "v") }, func() {
				write(t.Context(), cache)
				if time.Since(began) < nearcache.DefaultRemoteTimeout {
					t.Error("the large value was not sent")
				}
				time.Sleep(100 * time.Millisecond)
			})
		})
	}
}

func TestOversizedReplyDoesNotFailSmallCalls(t *testing.T) {
	for name, read := range map[string]func(context.Context, *nearcache.Cache[string]) error{
		"Get": func(ctx context.Context, c *nearcache.Cache[string]) error {
			_, err := c.Get(ctx, "large")
			return err
		},
		"GetMany": func(ctx context.Context, c *nearcache.Cache[string]) error {
			_, err := c.GetMany(ctx, []string{"large", "other"})
			return err
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server, client := overNarrowNetwork(t, true)
			cache := StringCache(t, client, nil)
			server.Do(t, "SET", Prefix+"large", strings.Repeat("x", 1000))
			keys := Numbered("small", 12)
			for _, key := range keys {
				server.Do(t, "SET", Prefix+key, "v")
			}
			large := func() {
				for range 3 {
					Mentions(t, read(t.Context(), cache), "client-output-buffer-limit")
				}
			}
			write := func(i int) error { return cache.Set(t.Context(), keys[i], "v") }
			beside(t, 1, write, large)
			beside(t, len(keys), write, large)       // a busy node, which would batch
			beside(t, len(keys), func(i int) error { // misses, which are merged
				_, err := cache.Get(t.Context(), keys[i], nearcache.BypassL1)
				return err
			}, large)
		})
	}
}
