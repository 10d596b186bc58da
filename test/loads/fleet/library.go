package fleet

import (
	"context"
	"log/slog"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/test/loads/service"
)

const prefix = "item:"

// Library returns the side of a typed cache. The side sets Redis, Prefixes and Logger in the options.
func Library(options nearcache.Options) Side {
	return func(s service.Service, redis rueidis.ClientOption, load Loader) (Cache, error) {
		options.Redis = redis
		options.Prefixes = []string{prefix}
		options.Logger = slog.New(slog.DiscardHandler)
		client, err := nearcache.Open(context.Background(), options)
		if err != nil {
			return nil, err
		}
		cache, err := nearcache.New(client, nearcache.Config[string]{
			Name: "items", Prefix: prefix, Codec: nearcache.String(), TTL: s.TTL, LoadTimeout: s.LoadTimeout,
			Load: func(ctx context.Context, key string) (string, error) {
				values, err := load(ctx, []string{key})
				return values[key], err
			},
			LoadMany: load,
		})
		return library{client, cache}, err
	}
}

type library struct {
	client *nearcache.Client
	cache  *nearcache.Cache[string]
}

func (l library) Get(ctx context.Context, key string) (string, error) { return l.cache.Get(ctx, key) }

func (l library) GetMany(ctx context.Context, keys []string) (map[string]string, error) {
	return l.cache.GetMany(ctx, keys)
}

func (l library) SetMany(ctx context.Context, items map[string]string) error {
	return l.cache.SetMany(ctx, items)
}

func (l library) Delete(ctx context.Context, key string) error { return l.cache.Delete(ctx, key) }

func (l library) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	_ = l.client.Close(ctx) // the error reports the loads that were still running
}
