package leaks

import (
	"context"
	"errors"
	"net"
	"time"

	goredisv9 "github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

var dropInWorkloads = []workload{
	cacheAside("rueidis", openRueidis, hotKeys),
	cacheAside("rueidis_feed", openRueidis, feedKeys),
	cacheAside("rueidis_hasty", openRueidis, feedKeys).within(hasty),
	cacheAside("goredis", attachGoRedis, hotKeys).needing(haste), // a slow Redis jams the pool
	cacheAside("goredis_feed", attachGoRedis, feedKeys).needing(haste),
	cacheAside("goredis_hasty", attachGoRedis, feedKeys).within(hasty),
}

// A dropIn is a Redis client with a near cache. A missing key is no error.
type dropIn struct {
	read  func(ctx context.Context, keys []string) error // in every way that the client caches
	write func(ctx context.Context, key string) error
}

// cacheAside returns a workload that reads keys, and then writes the last of them.
func cacheAside(name string, open func(*world) dropIn, keys func(int) []string) workload {
	prepare := func(w *world) call {
		client := open(w)
		Eventually(w.t, "L1 answers the drop-in client", func() bool {
			Check(w.t, client.read(w.running, []string{itemsPrefix + "0", itemsPrefix + "1"}))
			stats := w.node.Stats().Caches["rueidis"] // the name for both drop-in clients
			return stats.LocalHits+stats.LocalNegatives > 0
		})
		return func(ctx context.Context, i int) error {
			var names []string
			for _, key := range keys(i) {
				names = append(names, itemsPrefix+key)
			}
			return errors.Join(client.read(ctx, names), client.write(ctx, names[len(names)-1]))
		}
	}
	return workload{name: name, uses: redis | tracking | items, needs: redis, prepare: prepare}
}

func openRueidis(w *world) dropIn {
	c, err := w.newNode(onRedis).Rueidis()
	Check(w.t, err)
	return dropIn{
		read: func(ctx context.Context, keys []string) (err error) {
			results := c.DoMultiCache(ctx,
				rueidis.CT(c.B().Get().Key(keys[0]).Cache(), time.Minute),
				rueidis.CT(c.B().Strlen().Key(keys[1]).Cache(), time.Minute))
			results = append(results, c.DoCache(ctx, c.B().Mget().Key(keys...).Cache(), time.Minute))
			results = append(results, c.DoCache(ctx, c.B().Get().Key(keys[len(keys)-1]).Cache(), time.Minute))
			for _, result := range results {
				err = errors.Join(err, except(result.Error(), rueidis.Nil))
			}
			return err
		},
		write: func(ctx context.Context, key string) error {
			return c.Do(ctx, c.B().Set().Key(key).Value(newRow()).Px(2*time.Second).Build()).Error()
		},
	}
}

func attachGoRedis(w *world) dropIn {
	c := goredisv9.NewClient(&goredisv9.Options{
		Addr:                  "127.0.0.1:0", // never dialed; go-redis would resolve a name, which fails in virtual time
		Dialer:                func(context.Context, string, string) (net.Conn, error) { return w.dial() },
		ContextTimeoutEnabled: true,
		PoolSize:              10, // the default depends on GOMAXPROCS
	})
	closeLater(w.t, func(context.Context) error { return c.Close() })
	near, err := goredis.AttachWithOptions(w.running, c, nearcache.Options{
		Prefixes: onRedis.Prefixes, MaxBytes: 1 << 20, Logger: quiet,
	})
	Check(w.t, err)
	closeLater(w.t, near.Close)
	w.node, w.nodeOptions = near.Client(), onRedis
	return dropIn{
		read: func(ctx context.Context, keys []string) (err error) {
			pipeline := c.Pipeline()
			results := []goredisv9.Cmder{pipeline.Get(ctx, keys[0]), pipeline.StrLen(ctx, keys[1])}
			_, _ = pipeline.Exec(ctx) // each command has its own error
			results = append(results, c.MGet(ctx, keys...), c.Get(ctx, keys[len(keys)-1]))
			for _, result := range results {
				err = errors.Join(err, except(result.Err(), goredisv9.Nil))
			}
			return err
		},
		write: func(ctx context.Context, key string) error { return c.Set(ctx, key, newRow(), 2*time.Second).Err() },
	}
}
