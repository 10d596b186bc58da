package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// A drillClient is one way in which a program uses Redis.
type drillClient struct {
	name      string
	plain     string // the plain client that it is compared with; empty if it is one
	dropIn    bool
	probed    bool // it gets calls only while its readiness probe passes
	sourced   bool // it reads loadedPrefix
	announced bool // it has RequireBus, so the outsider announces each write on the bus
	byKey     bool // it has RequireKeyTracking
	early     bool // it starts without Redis, and its cache has a loader
	late      bool // it starts while it cannot reach Redis
	noLoader  bool // it is a plain cache without a loader, so a read that fails in Redis fails the caller
	hitsOnly  bool // it also has that phase
	feature   oracle.Feature
	open      func(context.Context, *actor) (*subject, error) // after an error the subject is nil, or has close
}

// typed reports whether the client has the library's own API, whose calls return by their deadline.
func (c *drillClient) typed() bool { return c.plain != "" && !c.dropIn }

func (c *drillClient) phases() []phase {
	if c.hitsOnly {
		return phases
	}
	return commonPhases
}

// writePrefix returns the prefix of the client's writes in a phase. A drop-in client shares it with its plain client,
// so that both write to the same shards at the same times. Retries outlast an outage only if they begin late in it.
func (c *drillClient) writePrefix(p phase) string {
	name := c.name
	if c.dropIn {
		name = c.plain
	}
	return fmt.Sprintf("drill:own:%s:%s:", name, p)
}

const (
	plainRueidis = "rueidis"
	plainGoRedis = "go-redis"
	keyTracking  = "RequireKeyTracking"
)

// itemLife keeps cached items and replies beyond any drill.
const itemLife = time.Hour

var drillClients = []*drillClient{
	{name: "cache", plain: plainRueidis, open: openCache, noLoader: true, hitsOnly: true},
	{name: "late", plain: plainRueidis, open: openLate, noLoader: true, late: true},
	{name: "loader", plain: plainRueidis, open: openCache, sourced: true},
	{name: "probed", plain: plainRueidis, open: openCache, probed: true},
	{name: "RequireBus", plain: plainRueidis, open: openCache, announced: true},
	{name: keyTracking, plain: plainRueidis, open: openCache, noLoader: true, byKey: true},
	{name: "mirror", plain: plainRueidis, open: openMirrored, feature: oracle.MirrorGet},
	{name: "early-mirror", plain: plainRueidis, open: openMirrored, feature: oracle.MirrorGet, early: true},
	{name: "derived", plain: plainRueidis, open: openDerived, feature: oracle.Derived},
	{name: "pubsub", plain: plainRueidis, open: openBus},
	{name: "sharded", plain: plainRueidis, open: openBus},
	{name: "streams", plain: plainRueidis, open: openBus},
	{name: "NewRueidis", plain: plainRueidis, open: openRueidis, dropIn: true, hitsOnly: true},
	{name: plainRueidis, open: openRueidis, hitsOnly: true},
	{name: "Attach", plain: plainGoRedis, open: openGoRedis, dropIn: true, hitsOnly: true},
	{name: plainGoRedis, open: openGoRedis, hitsOnly: true},
}

// A subject is an open client. A function is nil if the client has no such call. A nil item is an absent key.
type subject struct {
	get   func(ctx context.Context, key int) (*item, error)
	fresh func(ctx context.Context, key int) (*item, error)
	batch func(ctx context.Context, keys []int) ([]*item, error)
	put   func(ctx context.Context, key, value string) error // under the client's own prefix
	sweep func(context.Context) error                        // invalidates a part of that prefix
	close func(context.Context) error

	waitPending func(context.Context) error // of a typed client

	pop    func(context.Context) error // see waits.go
	listen func(ctx context.Context, channel string) error

	hits    func() uint64 // counts the reads that L1 has answered; without it, the age of an item tells
	health  func() error
	serving func() bool
	ring    *redis.Ring
}

// present turns the error for an absent key into a nil item.
func present(value *item, err error) (*item, error) {
	if errors.Is(err, nearcache.ErrNotFound) {
		return nil, nil
	}
	return value, err
}

func healthOf(clients ...*nearcache.Client) error {
	for _, client := range clients {
		if h := client.Health(); !h.Ready || !h.Serving || h.Reason != "" {
			return fmt.Errorf("the health has Ready %v, Serving %v: %s", h.Ready, h.Serving, h.Reason)
		}
	}
	return nil
}

// A getter is a typed cache or a mirror.
type getter interface {
	Get(ctx context.Context, key string, options ...nearcache.ReadOption) (*item, error)
}

// openClient opens a client. With requireBus it also opens a bus, on Redis Streams in the same Redis. The returned function closes both.
func openClient(ctx context.Context, options nearcache.Options, requireBus bool) (_ *nearcache.Client, _ func(context.Context) error, err error) {
	closeBus := func(context.Context) error { return nil }
	if requireBus {
		if options.Bus, err = rig.OpenStreams(options.Redis); err != nil {
			return nil, nil, err
		}
		options.Tracking, closeBus = nearcache.RequireBus, options.Bus.Close
	}
	client, err := nearcache.Open(ctx, options)
	if err != nil {
		return nil, nil, errors.Join(err, closeBus(ctx))
	}
	return client, func(ctx context.Context) error { return errors.Join(client.Close(ctx), closeBus(ctx)) }, nil
}

func (a *actor) typedOptions(through *tap, prefixes ...string) nearcache.Options {
	options := nearcache.Options{Redis: through.rueidisOption(), Prefixes: prefixes, MaxBytes: 16 << 20}
	options.StartWithoutRedis = a.client.early || a.client.late
	if a.readsDensely() {
		options.RemoteTimeout = denseTimeout
	}
	if a.drill.untimed {
		options.RemoteTimeout = patientDeadline
	}
	if a.client.byKey {
		options.Tracking = nearcache.RequireKeyTracking
	}
	return options
}

// openTyped opens a client with a cache for its writes. reader adds what it reads.
func openTyped(ctx context.Context, a *actor, reader func(*nearcache.Client, *subject) (getter, error)) (*subject, error) {
	client, closeClient, err := openClient(ctx, a.typedOptions(a.tap, a.readPrefix(), a.ownPrefix), a.client.announced)
	if err != nil {
		return nil, err
	}
	s := &subject{close: closeClient, health: func() error { return healthOf(client) }, serving: func() bool { return client.Health().Serving }}
	s.waitPending = client.WaitPending
	s.sweep = func(ctx context.Context) error { return client.InvalidatePrefix(ctx, a.ownPrefix+"old:") }
	config := nearcache.Config[string]{Name: "own", Prefix: a.ownPrefix, TTL: nearcache.DefaultTTL, Codec: nearcache.String()}
	if a.client.early {
		config.Load = func(context.Context, string) (string, error) { return "", nearcache.ErrNotFound }
	}
	own, err := nearcache.New(client, config)
	if err != nil {
		return s, err
	}
	s.put = func(ctx context.Context, key, value string) error { return own.Set(ctx, key, value) }
	from, err := reader(client, s)
	s.get = func(ctx context.Context, key int) (*item, error) { return present(from.Get(ctx, a.drill.keyName(key))) }
	s.fresh = func(ctx context.Context, key int) (*item, error) {
		return present(from.Get(ctx, a.drill.keyName(key), nearcache.Fresh()))
	}
	return s, err
}

func newItems(a *actor, client *nearcache.Client) (*nearcache.Cache[*item], error) {
	config := nearcache.Config[*item]{Name: "items", Prefix: a.readPrefix(), Codec: rig.Codec, TTL: itemLife}
	config.ShareValues = true // a hit is recognized by the time at which its item was decoded
	if a.client.sourced {
		config.Load = func(_ context.Context, name string) (*item, error) {
			key := slices.IndexFunc(numbers(0, absentKey), func(key int) bool { return a.drill.keyName(key) == name })
			if key < 0 {
				return nil, nearcache.ErrNotFound
			}
			return &item{Key: key, Version: a.drill.outsider.source[key].Load(), Made: oracle.Now()}, nil
		}
	}
	return nearcache.New(client, config)
}

func openCache(ctx context.Context, a *actor) (*subject, error) {
	return openTyped(ctx, a, func(client *nearcache.Client, s *subject) (getter, error) {
		items, err := newItems(a, client)
		s.batch = func(ctx context.Context, keys []int) ([]*item, error) {
			names := lists.Map(keys, a.drill.keyName)
			values, err := items.GetMany(ctx, names)
			return lists.Map(names, func(name string) *item { return values[name] }), err
		}
		return items, err
	})
}

func openDerived(ctx context.Context, a *actor) (*subject, error) {
	return openTyped(ctx, a, func(client *nearcache.Client, _ *subject) (getter, error) {
		items, err := newItems(a, client)
		if err != nil {
			return nil, err
		}
		return derived.New(client, derived.Config[string, *item]{Name: "copies", Compute: func(ctx context.Context, name string) (*item, error) {
			input, err := present(items.Get(ctx, name))
			if input == nil {
				return nil, err
			}
			return &item{Key: input.Key, Version: input.Version, Made: oracle.Now()}, nil
		}})
	})
}

func (a *actor) dropInOptions(option rueidis.ClientOption) nearcache.Options {
	return nearcache.Options{
		Redis: option, Prefixes: []string{storedPrefix, a.ownPrefix}, UnorderedPrefixes: []string{waitPrefix},
	}
}

// openRueidis opens rueidis or its drop-in. Both run the same code afterwards.
func openRueidis(_ context.Context, a *actor) (*subject, error) {
	connect := rueidis.NewClient
	if a.client.dropIn {
		connect = func(o rueidis.ClientOption) (rueidis.Client, error) {
			return nearcache.NewRueidisWithOptions(a.dropInOptions(o))
		}
	}
	c, err := connect(a.tap.rueidisOption())
	if err != nil {
		return nil, err
	}
	cached := func(key int) rueidis.Cacheable { return c.B().Get().Key(a.drill.storedKey(key)).Cache() }
	s := &subject{
		get: func(ctx context.Context, key int) (*item, error) {
			return present(rig.ItemOf(c.DoCache(ctx, cached(key), itemLife)))
		},
		fresh: func(ctx context.Context, key int) (*item, error) {
			return present(rig.ItemOf(c.Do(ctx, c.B().Get().Key(a.drill.storedKey(key)).Build())))
		},
		batch: func(ctx context.Context, keys []int) ([]*item, error) {
			commands := lists.Map(keys, func(key int) rueidis.CacheableTTL { return rueidis.CT(cached(key), itemLife) })
			return allItems(c.DoMultiCache(ctx, commands...), rig.ItemOf)
		},
		put: func(ctx context.Context, key, value string) error {
			set := c.B().Set().Key(a.ownPrefix + key).Value(value).Build()
			if !a.onlyHits.Load() { // a retry would hide an outdated slot map
				set = set.ToRetryable()
			}
			return c.Do(ctx, set).Error()
		},
		close: func(context.Context) error { c.Close(); return nil },
	}
	addRueidisWaits(s, c)
	if client, ok := nearcache.FromRueidis(c); ok {
		s.health = func() error { return healthOf(client) }
	}
	return s, nil
}

// openGoRedis opens go-redis, with or without Attach. Like most programs, it then checks that Redis answers.
func openGoRedis(ctx context.Context, a *actor) (_ *subject, err error) {
	rdb := a.tap.goRedis()
	get := func(ctx context.Context, key int) (*item, error) {
		return present(itemOfReply(rdb.Get(ctx, a.drill.storedKey(key))))
	}
	s := &subject{
		get:   get,
		fresh: func(ctx context.Context, key int) (*item, error) { return get(goredis.Fresh(ctx), key) },
		batch: func(ctx context.Context, keys []int) ([]*item, error) {
			p := rdb.Pipeline()
			replies := lists.Map(keys, func(key int) *redis.StringCmd { return p.Get(ctx, a.drill.storedKey(key)) })
			if _, err := p.Exec(ctx); err != nil && !errors.Is(err, redis.Nil) {
				return nil, err
			}
			return allItems(replies, itemOfReply)
		},
		put: func(ctx context.Context, key, value string) error {
			return rdb.Set(ctx, a.ownPrefix+key, value, time.Hour).Err()
		},
		close: func(context.Context) error { return rdb.Close() },
	}
	s.ring, _ = rdb.(*redis.Ring)
	addGoRedisWaits(s, rdb)
	if a.client.dropIn {
		near, err := goredis.AttachWithOptions(ctx, rdb, a.dropInOptions(rueidis.ClientOption{}))
		if err != nil {
			return s, err
		}
		s.close = func(ctx context.Context) error { return errors.Join(near.Close(ctx), rdb.Close()) }
		s.health = func() error { return healthOf(near.Clients()...) }
		s.hits = func() (hits uint64) {
			for _, client := range near.Clients() {
				for _, stats := range client.Stats().Caches {
					hits += stats.LocalHits
				}
			}
			return hits
		}
	}
	for _, key := range numbers(hotKeys, stillKeys) { // in a ring, any server will do
		if _, err = get(ctx, key); err == nil || s.ring == nil {
			break
		}
	}
	if err != nil {
		return s, fmt.Errorf("%w: %w", errFirstRead, err)
	}
	return s, nil
}

// errFirstRead marks a start in which the client was opened, and only the program's check of Redis failed.
var errFirstRead = errors.New("the first read fails")

func itemOfReply(reply *redis.StringCmd) (*item, error) {
	data, err := reply.Bytes()
	switch {
	case errors.Is(err, redis.Nil):
		return nil, nearcache.ErrNotFound
	case err != nil:
		return nil, err
	}
	return rig.Decode(data)
}

func allItems[R any](replies []R, itemOf func(R) (*item, error)) (items []*item, err error) {
	items = make([]*item, len(replies))
	for i, reply := range replies {
		if items[i], err = present(itemOf(reply)); err != nil {
			return nil, err
		}
	}
	return items, nil
}
