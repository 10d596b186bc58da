package main

import (
	"context"
	"crypto/tls"
	"net"
	"strings"
	"sync"
	"time"
	"unsafe"

	rediscache "github.com/go-redis/cache/v9"
	jetcache "github.com/mgtv-tech/jetcache-go"
	jetlocal "github.com/mgtv-tech/jetcache-go/local"
	jetremote "github.com/mgtv-tech/jetcache-go/remote"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidisaside"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A strategy is a contender of the write workload. Each keeps its library's defaults, and its local cache has room for all rows.
type strategy struct {
	name      string
	staleness string // what it allows
	open      func(context.Context, deployment) (serviceNode, error)
}

const (
	nearName  = "nearcache"
	asideName = "rueidisaside"
	plainName = "plain cache-aside"

	remoteTTL = time.Hour
	localTTL  = time.Minute // of the libraries that need one, as in their examples
)

// limitStrategies is the number of strategies that are no real caches: the bare protocol and the ceiling.
const limitStrategies = 2

// strategiesFor begins with nearcache, with which the others are compared, and ends with the limits.
func strategiesFor[V any](f format[V]) []strategy {
	return []strategy{
		{nearName, "MaxStaleness (1 s)", f.openNearcache},
		{asideName, "until the push arrives, or the connection is found dead", f.openAside},
		{plainName, "the TTL (1 h), if a load overlaps a commit", f.openPlain},
		{"go-redis/cache", "the local TTL (1 min) after every commit; the TTL (1 h), if a load overlaps a commit", f.openRedisCache},
		{"jetcache-go", "the local TTL (1 min), if a message is lost or overtakes a read; the TTL (1 h), if a load overlaps a commit", f.openJetcache},
		{bareName, "none", f.bareOpener()},
		{"ceiling: one shared map", "none", f.openCeiling},
	}
}

// A serviceNode is the cache of one process. Its functions take Redis keys.
type serviceNode struct {
	get        func(ctx context.Context, key string) (version int, err error)
	invalidate func(ctx context.Context, key string) error
	hits       func() uint64 // of the local cache; nil if they are not counted
	close      func()
}

// A deployment is what the nodes of a service share.
type deployment struct {
	server  *redistest.Server
	network *network
	prefix  string
	source  *source
	shared  *sync.Map // see openCeiling

	localBytes int // see traffic
}

func (f format[V]) load(s *source, key string) (V, error) {
	version, err := s.query(key)
	return f.row(version), err
}

func (f format[V]) loadEncoded(s *source, key string) (string, error) {
	row, err := f.load(s, key)
	if err != nil {
		return "", err
	}
	data, err := f.codec.Encode(row)
	return rueidis.BinaryString(data), err
}

// judged returns the version of the row that a read has returned.
func (f format[V]) judged(row V, err error) (int, error) {
	if err != nil {
		return 0, err
	}
	return f.version(row), nil
}

// decoded is judged for a row's bytes. It does not copy them.
func (f format[V]) decoded(data string, err error) (int, error) {
	if err != nil {
		return 0, err
	}
	return f.judged(f.codec.Decode(unsafe.Slice(unsafe.StringData(data), len(data))))
}

func (d deployment) rueidis() rueidis.ClientOption {
	return rueidis.ClientOption{
		InitAddress: []string{d.server.Addr()},
		DialCtxFn: func(ctx context.Context, address string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
			return d.network.dial(ctx, "tcp", address)
		},
	}
}

func (d deployment) goRedis() *redis.Client {
	return redis.NewClient(&redis.Options{Addr: d.server.Addr(), Dialer: d.network.dial})
}

func (f format[V]) openNearcache(ctx context.Context, d deployment) (serviceNode, error) {
	return f.openWith(ctx, d, nearcache.Options{})
}

func (f format[V]) openWith(ctx context.Context, d deployment, options nearcache.Options) (serviceNode, error) {
	options.Redis, options.Prefixes = d.rueidis(), []string{d.prefix}
	options.MaxBytes = int64(d.localBytes)
	client, err := nearcache.Open(ctx, options)
	if err != nil {
		return serviceNode{}, err
	}
	closeClient := func() { _ = client.Close(ctx) }
	cache, err := nearcache.New(client, nearcache.Config[V]{
		Name: "rows", Prefix: d.prefix, TTL: remoteTTL, Codec: f.codec,
		Load: func(_ context.Context, key string) (V, error) { return f.load(d.source, key) },
	})
	if err != nil {
		closeClient()
		return serviceNode{}, err
	}
	return serviceNode{
		get: func(ctx context.Context, key string) (int, error) {
			return f.judged(cache.Get(ctx, key[len(d.prefix):]))
		},
		invalidate: func(ctx context.Context, key string) error { return cache.Delete(ctx, key[len(d.prefix):]) },
		hits:       func() uint64 { return client.Stats().Caches["rows"].LocalHits },
		close:      closeClient,
	}, nil
}

func (f format[V]) openAside(_ context.Context, d deployment) (serviceNode, error) {
	return f.openAsideOn(d, rueidis.NewClient)
}

func (f format[V]) openAsideOn(d deployment, build func(rueidis.ClientOption) (rueidis.Client, error)) (serviceNode, error) {
	client, err := rueidisaside.NewClient(rueidisaside.ClientOption{
		ClientBuilder: build, ClientOption: d.rueidis(), UseLuaLock: !d.server.Version().AtLeast(7, 0),
	})
	if err != nil {
		return serviceNode{}, err
	}
	load := func(_ context.Context, key string) (string, error) { return f.loadEncoded(d.source, key) }
	return serviceNode{
		get: func(ctx context.Context, key string) (int, error) {
			return f.decoded(client.Get(ctx, remoteTTL, key, load))
		},
		invalidate: client.Del,
		close:      client.Close,
	}, nil
}

// openPlain is GET, and SET after a miss, on rueidis. It has no local cache and shares no loads.
func (f format[V]) openPlain(_ context.Context, d deployment) (serviceNode, error) {
	option := d.rueidis()
	option.DisableCache = true
	client, err := rueidis.NewClient(option)
	if err != nil {
		return serviceNode{}, err
	}
	return serviceNode{
		get: func(ctx context.Context, key string) (int, error) {
			value, err := client.Do(ctx, client.B().Get().Key(key).Build()).ToString()
			if !rueidis.IsRedisNil(err) {
				return f.decoded(value, err)
			}
			if value, err = f.loadEncoded(d.source, key); err != nil {
				return 0, err
			}
			return f.decoded(value, client.Do(ctx, client.B().Set().Key(key).Value(value).Px(remoteTTL).Build()).Error())
		},
		invalidate: func(ctx context.Context, key string) error {
			return client.Do(ctx, client.B().Del().Key(key).Build()).Error()
		},
		close: client.Close,
	}, nil
}

// openRedisCache has a local cache that no other node's write reaches.
func (f format[V]) openRedisCache(_ context.Context, d deployment) (serviceNode, error) {
	client := d.goRedis()
	cache := rediscache.New(&rediscache.Options{Redis: client, LocalCache: rediscache.NewTinyLFU(2*sourceRows, localTTL)})
	load := func(item *rediscache.Item) (any, error) { return f.load(d.source, item.Key) }
	return serviceNode{
		get: func(ctx context.Context, key string) (int, error) {
			var row V
			err := cache.Once(&rediscache.Item{Ctx: ctx, Key: key, Value: &row, TTL: remoteTTL, Do: load})
			return f.judged(row, err)
		},
		invalidate: cache.Delete,
		close:      func() { _ = client.Close() },
	}, nil
}

// openJetcache sends its deletions to the other nodes over Pub/Sub, with WithSyncLocal.
func (f format[V]) openJetcache(ctx context.Context, d deployment) (serviceNode, error) {
	client := d.goRedis()
	subscription := client.Subscribe(ctx, d.prefix)
	if _, err := subscription.Receive(ctx); err != nil {
		_ = client.Close()
		return serviceNode{}, err
	}
	cache := jetcache.New(
		jetcache.WithRemote(jetremote.NewGoRedisV9Adapter(client)), jetcache.WithRemoteExpiry(remoteTTL),
		jetcache.WithLocal(jetlocal.NewTinyLFU(1<<24, localTTL)), jetcache.WithStatsDisabled(true),
		jetcache.WithSyncLocal(true), jetcache.WithEventChBufSize(sourceRows), jetcache.WithEventHandler(func(event *jetcache.Event) {
			if event.EventType == jetcache.EventTypeDelete {
				client.Publish(ctx, d.prefix, strings.Join(event.Keys, " "))
			}
		}))
	go func() {
		for message := range subscription.Channel() {
			for key := range strings.FieldsSeq(message.Payload) {
				cache.DeleteFromLocalCache(key)
			}
		}
	}()
	return serviceNode{
		get: func(ctx context.Context, key string) (int, error) {
			var row V
			err := cache.Once(ctx, key, jetcache.Value(&row), jetcache.Do(func(context.Context) (any, error) { return f.load(d.source, key) }))
			return f.judged(row, err)
		},
		invalidate: cache.Delete,
		close: func() {
			cache.Close()
			_, _ = subscription.Close(), client.Close()
		},
	}, nil
}

// bareOpener returns a function that opens the nodes of one bareFleet.
func (f format[V]) bareOpener() func(context.Context, deployment) (serviceNode, error) {
	fleet := new(bareFleet[V])
	return func(_ context.Context, d deployment) (serviceNode, error) {
		option := d.rueidis()
		option.DisableCache = true
		client, err := rueidis.NewClient(option)
		if err != nil {
			return serviceNode{}, err
		}
		cache := fleet.join(client, "", func(_ context.Context, keys []string) (map[string]V, error) {
			row, err := f.load(d.source, keys[0]) // this workload has no batches
			return map[string]V{keys[0]: row}, err
		})
		return serviceNode{
			get:        func(ctx context.Context, key string) (int, error) { return f.judged(cache.get(ctx, key)) },
			invalidate: func(ctx context.Context, key string) error { return cache.delete(ctx, key) },
			close:      client.Close,
		}, nil
	}
}

// openCeiling is no real cache: all nodes share one map, so nothing takes a round trip, and readers wait only for the source.
func (f format[V]) openCeiling(_ context.Context, d deployment) (serviceNode, error) {
	return serviceNode{
		get: func(_ context.Context, key string) (int, error) {
			load, ok := d.shared.Load(key)
			if !ok {
				load, _ = d.shared.LoadOrStore(key, sync.OnceValues(func() (int, error) { return d.source.query(key) }))
			}
			return load.(func() (int, error))()
		},
		invalidate: func(_ context.Context, key string) error {
			d.shared.Delete(key)
			return nil
		},
		close: func() {},
	}, nil
}
