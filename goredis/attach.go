package goredis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/adapter"
)

// A Near is the cache of one go-redis client.
type Near struct {
	clients []*nearcache.Client
	closed  atomic.Bool
	own     bool // the clients are closed with it
}

// Attach makes a go-redis client answer reads from L1 if their keys begin with one of the prefixes. "user:*" means "user:". It takes a *redis.Client, also of NewFailoverClient,
// a *redis.ClusterClient or a *redis.Ring, and connects as that client does. The options are nearcache's defaults: for others, see [Options] and [AttachTo].
//
// Attach adds a hook that stays below all other hooks, including those that are added later. So they see every command, as they do without it. go-redis cannot remove
// a hook: after Close, it passes everything on.
//
// Attach refuses a client that reads from replicas, has a cache of its own, or selects another database in OnConnect. Other errors are those of [nearcache.Open].
//
// Call Attach before WithTimeout, Conn or any other use of the client. A client that was derived earlier lacks the hook, and so does any client from WithTimeout before
// go-redis 9.24. The cache does not see its writes and locks in time, unless it is attached with [AttachTo] and [Near.Client].
func Attach(ctx context.Context, rdb redis.UniversalClient, prefixes ...string) (*Near, error) {
	prefixes, err := adapter.LiteralPrefixes(prefixes)
	if err != nil {
		return nil, err
	}
	targets := []redis.UniversalClient{rdb}
	ring, isRing := rdb.(*redis.Ring)
	if isRing {
		if targets, err = shardsOf(ctx, ring); err != nil {
			return nil, err
		}
	}
	near := &Near{own: true}
	for _, target := range targets {
		options, err := Options(target)
		if err != nil {
			return nil, errors.Join(err, near.Close(ctx))
		}
		if options.Prefixes = prefixes; isRing {
			options.MaxBytes, options.Name = nearcache.DefaultMaxBytes/int64(len(targets)), options.Redis.InitAddress[0]
		}
		client, err := nearcache.Open(ctx, options)
		if err != nil {
			if single, ok := target.(*redis.Client); ok && adapter.IsClusterNode(err) { // Options sets ForceSingleClient
				err = partOfCluster(single)
			}
			return nil, errors.Join(err, near.Close(ctx))
		}
		near.clients = append(near.clients, client)
	}
	if err := near.attach(targets); err != nil {
		return nil, errors.Join(err, near.Close(ctx))
	}
	return near, nil
}

// AttachTo is [Attach] with a nearcache client that the caller has opened, and closes after the Near. Both clients must use the same servers and the same database.
// The prefixes are those of the nearcache client.
func AttachTo(client *nearcache.Client, rdb redis.UniversalClient) (*Near, error) {
	near := &Near{clients: []*nearcache.Client{client}}
	if err := near.attach([]redis.UniversalClient{rdb}); err != nil {
		near.closed.Store(true)
		return nil, err
	}
	return near, nil
}

// NewHook returns the cache as a plain hook, for frameworks that accept a redis.Hook and hide their client. Prefer [AttachTo] where the client is accessible.
//
// Add the hook to one *redis.Client or *redis.ClusterClient, without wrapping it, and after all other hooks. It answers once a miss has shown that the client reads the same
// server and database as the nearcache client. Otherwise, or if another hook follows it, it passes every command on and logs a warning. It stops when the nearcache client is closed.
//
// The hook cannot reach the nodes of a cluster. So it keeps their replies for at most a second, and does not see the commands inside ClusterClient.Watch.
func NewHook(client *nearcache.Client) (redis.Hook, error) {
	cache, err := cacheOf(client)
	if err != nil {
		return nil, err
	}
	return newHook(cache, new(atomic.Bool)), nil
}

func cacheOf(client *nearcache.Client) (adapter.Cache, error) {
	if client == nil {
		return adapter.Cache{}, errors.New("goredis: the nearcache client is nil: pass the result of nearcache.Open")
	}
	cache, err := adapter.CacheOf(client)
	if err != nil {
		return cache, err
	}
	return cache, checkVersion(cache)
}

// attach adds a hook to each target, for the nearcache client at the same index.
func (n *Near) attach(targets []redis.UniversalClient) error {
	caches := make([]adapter.Cache, len(targets))
	for i, target := range targets {
		if err := checkClient(target); err != nil {
			return err
		}
		var err error
		if caches[i], err = cacheOf(n.clients[i]); err != nil {
			return err
		}
	}
	for i, target := range targets {
		h := newHook(caches[i], &n.closed)
		h.peers, h.addAgain = slices.Delete(slices.Clone(caches), i, i+1), target.AddHook
		switch rdb := target.(type) {
		case *redis.Client:
			if err := h.attachSingle(rdb); err != nil {
				return err
			}
		case *redis.ClusterClient:
			h.nodes = hookNodes(rdb, h)
			h.trusted.Store(true)
			rdb.AddHook(h)
		default:
			return unknownClient(rdb)
		}
	}
	return nil
}

func (h *hook) attachSingle(rdb *redis.Client) error {
	if h.cache.IsCluster() {
		return partOfCluster(rdb)
	}
	database := h.cache.Database()
	if here := rdb.Options().DB; here != database {
		return fmt.Errorf("goredis: the go-redis client reads database %d and the nearcache client database %d: open that with goredis.Options(rdb), or set Options.Redis.SelectDB to %d", here, database, here)
	}
	h.single = rdb
	h.process.Store(new(h.cache.Process()))
	h.checkRoleCommand()
	h.trusted.Store(rdb.Options().OnConnect == nil)
	if rdb.AddHook(h); h.trusted.Load() {
		return nil
	}
	// If Redis does not answer now, the first miss verifies the database.
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	info, err := rdb.ClientInfo(ctx).Result()
	if err == nil && info.DB != database || err != nil && h.selects.Load() {
		return errors.New("goredis: redis.Options.OnConnect selects another database than redis.Options.DB: set DB instead")
	}
	h.trusted.Store(err == nil)
	return nil
}

// partOfCluster is the error for a client of one node.
func partOfCluster(rdb *redis.Client) error {
	address := rdb.Options().Addr
	return fmt.Errorf("goredis: %s is a node of a Redis Cluster, and a *redis.Client reaches the keys of that node alone: use redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{%q}}), or set IsClusterMode in the options of redis.NewUniversalClient", address, address)
}

func shardsOf(ctx context.Context, ring *redis.Ring) (shards []redis.UniversalClient, err error) {
	var mu sync.Mutex
	err = ring.ForEachShard(ctx, func(_ context.Context, shard *redis.Client) error {
		mu.Lock()
		defer mu.Unlock()
		shards = append(shards, shard)
		return nil
	})
	if len(shards) == 0 && err == nil {
		err = errors.New("goredis: no server of the ring answers: try again when they do")
	}
	return shards, err
}

// Client returns the nearcache client, for typed caches and statistics. For a ring it is that of the first server: see Clients.
func (n *Near) Client() *nearcache.Client { return n.clients[0] }

// Clients returns one client for each server of a ring, and one otherwise.
func (n *Near) Clients() []*nearcache.Client { return slices.Clone(n.clients) }

// Close ends the caching. The go-redis client goes on without it. If that client is closed first, L1 still answers hits until Close.
func (n *Near) Close(ctx context.Context) (err error) {
	n.closed.Store(true)
	if n.own {
		failures := make([]error, len(n.clients))
		var closing sync.WaitGroup
		for i, client := range n.clients {
			closing.Go(func() { failures[i] = client.Close(ctx) }) // each may outlast ctx
		}
		closing.Wait()
		err = errors.Join(failures...)
	}
	return err
}
