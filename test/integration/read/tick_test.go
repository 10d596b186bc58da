package read_test

import (
	"context"
	"crypto/tls"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// slowConn delays everything that it reads.
type slowConn struct {
	net.Conn
	delay *atomic.Int64
}

func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	time.Sleep(time.Duration(c.delay.Load()))
	return n, err
}

// The clock of a synctest bubble stands still while goroutines run, as a coarse clock does within one tick.
func TestBoundsHoldOnACoarseClock(t *testing.T) {
	get := func(options ...nearcache.ReadOption) func(context.Context, *nearcache.Cache[string]) (string, error) {
		return func(ctx context.Context, c *nearcache.Cache[string]) (string, error) {
			return c.Get(ctx, "k", options...)
		}
	}
	for name, test := range map[string]struct {
		pushDelay, wait time.Duration
		read            func(context.Context, *nearcache.Cache[string]) (string, error)
	}{
		"Fresh":           {time.Millisecond, 0, get(nearcache.Fresh())},
		"MaxStaleness(0)": {time.Millisecond, 0, get(nearcache.MaxStaleness(0))},
		"a short bound":   {50 * time.Millisecond, 20 * time.Millisecond, get(nearcache.MaxStaleness(10 * time.Millisecond))},
		"GetMany": {time.Millisecond, 0, func(ctx context.Context, c *nearcache.Cache[string]) (string, error) {
			items, err := c.GetMany(ctx, []string{"k"}, nearcache.Fresh())
			return items["k"], err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				ctx, redis := t.Context(), nearcachetest.NewRedis(t)
				check := func(err error) {
					t.Helper()
					if err != nil {
						t.Fatal(err)
					}
				}
				var delay atomic.Int64
				options := nearcache.Options{Redis: redis.Option(), Prefixes: []string{"a:"}}
				options.Redis.DialCtxFn = func(ctx context.Context, address string, d *net.Dialer, c *tls.Config) (net.Conn, error) {
					conn, err := redis.Option().DialCtxFn(ctx, address, d, c)
					return slowConn{conn, &delay}, err
				}
				client, err := nearcache.Open(ctx, options)
				check(err)
				defer func() {
					delay.Store(0)
					time.Sleep(time.Second) // for the reads that are still delayed
					check(client.Close(ctx))
				}()
				config := nearcache.Config[string]{Name: "a", Prefix: "a:", TTL: nearcache.DefaultTTL}
				reader, err := nearcache.New(client, config)
				check(err)
				writer, err := nearcache.New(redis.NewClient(t, nearcache.Options{Prefixes: []string{"a:"}}), config)
				check(err)

				check(writer.Set(ctx, "k", "old"))
				check(client.Fence(ctx))
				_, err = reader.Get(ctx, "k")
				check(err)
				if got, err := test.read(ctx, reader); got != "old" || client.Stats().Caches["a"].LocalHits != 1 {
					t.Fatalf("L1 does not serve the unchanged value: %q, %v", got, err)
				}

				delay.Store(int64(test.pushDelay))
				check(writer.Set(ctx, "k", "new"))
				time.Sleep(test.wait)
				if got, err := test.read(ctx, reader); got != "new" {
					t.Errorf("after an acknowledged write: %q, %v", got, err)
				}
			})
		})
	}
}
