package outage_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const hangingKey = "hang-here"

// A hangingConn gets no replies for a while after it has carried hangingKey.
type hangingConn struct {
	net.Conn
	length time.Duration
	until  atomic.Pointer[time.Time]
	closed context.Context
	cancel context.CancelFunc
}

func (c *hangingConn) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte(hangingKey)) {
		c.until.Store(new(time.Now().Add(c.length)))
	}
	return c.Conn.Write(b)
}

func (c *hangingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if until := c.until.Load(); until != nil {
		select {
		case <-time.After(time.Until(*until)):
		case <-c.closed.Done():
			return 0, net.ErrClosed
		}
	}
	return n, err
}

func (c *hangingConn) Close() error {
	c.cancel()
	return c.Conn.Close()
}

func hangFor(options *nearcache.Options, length time.Duration) {
	dial := options.Redis.DialCtxFn
	options.Redis.DialCtxFn = func(ctx context.Context, to string, d *net.Dialer, c *tls.Config) (net.Conn, error) {
		raw, err := dial(ctx, to, d, c)
		if err != nil {
			return nil, err
		}
		closed, cancel := context.WithCancel(context.Background())
		return &hangingConn{Conn: raw, length: length, closed: closed, cancel: cancel}, nil
	}
}

// failedCalls starts a miss and a write every millisecond, whether or not the earlier ones have returned.
func failedCalls(ctx context.Context, cache *nearcache.Cache[string], each int) (reads, writes int32) {
	var failedReads, failedWrites atomic.Int32
	var calls sync.WaitGroup
	for i := range each {
		calls.Go(func() {
			if _, err := cache.Get(ctx, "absent"+strconv.Itoa(i)); !errors.Is(err, nearcache.ErrNotFound) {
				failedReads.Add(1)
			}
		})
		calls.Go(func() {
			if cache.Set(ctx, strconv.Itoa(i), "v") != nil {
				failedWrites.Add(1)
			}
		})
		time.Sleep(time.Millisecond)
	}
	calls.Wait()
	return failedReads.Load(), failedWrites.Load()
}

// Lone commands and batches prefer the first of four shared connections. If it hangs, only about a quarter may fail.
func TestHungFirstConnectionFailsOnlyItsShareOfCalls(t *testing.T) {
	t.Parallel()
	const calls, limit = 600, 300 // generous, because rueidis picks connections at random
	for name, hang := range map[string]time.Duration{"behind a huge reply": 3 * time.Second, "black hole": Endless} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			server.SetLatency(700 * time.Microsecond)
			options := OptionsFor(server)
			options.Redis.PipelineMultiplex = 2
			hangFor(&options, hang)
			cache := StringCache(t, Open(t, options), nil)

			hung := make(chan error, 1)
			go func() { hung <- cache.Set(t.Context(), hangingKey, "v") }()
			time.Sleep(time.Millisecond) // a lone write takes the first connection
			if reads, writes := failedCalls(t.Context(), cache, calls); reads > limit || writes > limit {
				t.Errorf("%d reads and %d writes of %d each failed, want at most %d", reads, writes, calls, limit)
			}
			if <-hung == nil {
				t.Error("the connection did not hang")
			}

			time.Sleep(5 * time.Second)
			if reads, writes := failedCalls(t.Context(), cache, 50); reads+writes > 0 {
				t.Errorf("%d reads and %d writes failed after the connection should have recovered", reads, writes)
			}
		})
	}
}
