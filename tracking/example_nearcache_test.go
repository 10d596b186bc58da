package tracking_test

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// A nearCache keeps Redis strings in L1. As a tracking.Handler, it passes each event of the connection to L1.
type nearCache struct {
	redis  rueidis.Client
	values *localcache.View[string]
	shard  *localcache.Shard // says whether, and up to which instant, all invalidations have arrived
}

func (c nearCache) Live(asOf time.Time)    { c.shard.Renew(localcache.At(asOf)) }
func (c nearCache) Confirm(asOf time.Time) { c.shard.Confirm(localcache.At(asOf)) }
func (c nearCache) Invalidate(key string) {
	c.values.Invalidate(c.values.Key(key), localcache.Tracking)
}
func (c nearCache) Flush()     { c.shard.Flush() }
func (c nearCache) Lost(error) { c.shard.Suspend() }

// get returns a value and its source. It never returns a value that was overwritten more than maxStaleness ago.
func (c nearCache) get(ctx context.Context, key string) (value, source string, err error) {
	const maxStaleness, localTTL = time.Second, time.Minute
	hash, now := c.values.Key(key), localcache.Now()
	if cached, result := c.values.Get(hash, now, now.Add(-maxStaleness)); result == localcache.Hit {
		return *cached, "from L1", nil
	}
	// Take the token before the GET. If an invalidation overtakes the reply, Fill then refuses the old value.
	token := c.values.Token(hash, c.shard)
	value, err = c.redis.Do(ctx, c.redis.B().Get().Key(key).Build()).ToString()
	if err != nil {
		return "", "", err
	}
	c.values.Fill(hash, token, value, now.Add(localTTL), int64(len(value)))
	return value, "from Redis", nil
}

// A tracker and package localcache make a minimal near cache for one server. This is the core of package nearcache,
// which adds loaders, writes, the keys' own TTLs and failovers.
func Example_nearCache() {
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}
	ctx := context.Background()
	server := rueidis.ClientOption{InitAddress: []string{cmp.Or(os.Getenv("REDIS_ADDR"), "127.0.0.1:6379")}}
	redis, err := rueidis.NewClient(server)
	check(err)
	defer redis.Close()
	l1, err := localcache.New(localcache.Options{MaxBytes: 16 << 20})
	check(err)
	defer l1.Close()

	cache := nearCache{redis: redis, values: localcache.NewView[string](l1, "names"), shard: l1.NewShard()}
	tracker, err := tracking.Open(ctx, tracking.Options{Redis: server, Prefixes: []string{"example:"}, Handler: cache})
	check(err)

	const key = "example:name:42"
	for _, name := range []string{"Ada", "Grace"} {
		check(redis.Do(ctx, redis.B().Set().Key(key).Value(name).Ex(time.Hour).Build()).Error())
		check(tracker.Fence(ctx)) // waits for the invalidation
		fmt.Println(cache.get(ctx, key))
		fmt.Println(cache.get(ctx, key))
	}

	check(tracker.Close(ctx)) // without invalidations, L1 stops serving
	fmt.Println(cache.get(ctx, key))

	// Output:
	// Ada from Redis <nil>
	// Ada from L1 <nil>
	// Grace from Redis <nil>
	// Grace from L1 <nil>
	// Grace from Redis <nil>
}
