package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A partWorkload reads single fields or members, from a cold start and with Redis 1 ms away.
type partWorkload struct {
	name            string
	cluster         bool
	items, requests int
	seed            func(ctx context.Context, pipe redis.Pipeliner, item string)
	request         func(c partClient, number int, popular string) error

	read      string  // the command whose hits count
	reads     int     // in each request
	leastHits float64 // the required share with 32 goroutines
}

const partsKey = prefix + "parts:"

func fieldsOfAHash(name string, fields, writeEvery int, leastHits float64) partWorkload {
	return partWorkload{
		name: name, items: fields, requests: 20_000, read: "hget", reads: 1, leastHits: leastHits,
		seed: func(ctx context.Context, pipe redis.Pipeliner, item string) { pipe.HSet(ctx, partsKey, item, "on") },
		request: func(c partClient, number int, field string) error {
			err := c.hget(partsKey, field)
			if err != nil || writeEvery == 0 || number%writeEvery != 0 {
				return err
			}
			return c.hset(partsKey, "changed", strconv.Itoa(number))
		},
	}
}

func (w partWorkload) inCluster() partWorkload {
	w.cluster = true
	return w
}

var partWorkloads = []partWorkload{
	fieldsOfAHash("Zipf HGET on 10,000 fields", 10_000, 0, 0.85),
	fieldsOfAHash("the same in a cluster", 10_000, 0, 0.85).inCluster(),
	{
		name: "SISMEMBER of three sets for each user", items: 1000, requests: 7000, read: "sismember", reads: 3,
		leastHits: 0.93,
		seed: func(ctx context.Context, pipe redis.Pipeliner, item string) {
			pipe.SAdd(ctx, partsKey+strconv.Itoa(len(item)), item)
		},
		request: func(c partClient, _ int, user string) error {
			return errors.Join(c.isMember(partsKey+"1", user), c.isMember(partsKey+"2", user), c.isMember(partsKey+"3", user))
		},
	},
	{
		name: "SISMEMBER of members that were never read", items: 500, requests: 6000, read: "sismember", reads: 1,
		leastHits: 0.9,
		seed:      func(ctx context.Context, pipe redis.Pipeliner, item string) { pipe.SAdd(ctx, partsKey, item) },
		request:   func(c partClient, number int, _ string) error { return c.isMember(partsKey, strconv.Itoa(number)) },
	},
	fieldsOfAHash("Zipf HGET on 300 fields, 0.1 % writes", 300, 1000, 0.65),
}

// A partClient has the same calls for both libraries, with a drop-in cache or with their built-in one.
type partClient struct {
	hget, isMember func(key, field string) error
	hset           func(key, field, value string) error
	close          func()
}

type openPartClient func(ctx context.Context, addresses []string, far *network, dropIn bool) (partClient, error)

func openGoRedisParts(ctx context.Context, addresses []string, far *network, dropIn bool) (partClient, error) {
	const poolSize = 40
	var rdb redis.UniversalClient
	if len(addresses) > 1 { // the cluster client has no built-in cache
		rdb = redis.NewClusterClient(&redis.ClusterOptions{Addrs: addresses, Dialer: far.dial, PoolSize: poolSize})
	} else {
		options := &redis.Options{Addr: addresses[0], Protocol: 3, Dialer: far.dial, PoolSize: poolSize}
		if !dropIn {
			options.ClientSideCacheConfig = &redis.ClientSideCacheConfig{MaxEntries: 1 << 17}
		}
		rdb = redis.NewClient(options)
	}
	c := partClient{
		hget:     func(key, field string) error { return rdb.HGet(ctx, key, field).Err() },
		isMember: func(key, member string) error { return rdb.SIsMember(ctx, key, member).Err() },
		hset:     func(key, field, value string) error { return rdb.HSet(ctx, key, field, value).Err() },
		close:    func() { _ = rdb.Close() },
	}
	if !dropIn {
		return c, nil
	}
	near, err := goredis.Attach(ctx, rdb, prefix)
	if err != nil {
		return c, errors.Join(err, rdb.Close())
	}
	c.close = func() { _, _ = near.Close(ctx), rdb.Close() }
	return c, nil
}

func openRueidisParts(ctx context.Context, addresses []string, far *network, dropIn bool) (partClient, error) {
	option := rueidis.ClientOption{
		InitAddress: addresses,
		DialCtxFn: func(ctx context.Context, address string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
			return far.dial(ctx, "tcp", address)
		},
	}
	connect := func() (rueidis.Client, error) { return rueidis.NewClient(option) }
	if dropIn {
		connect = func() (rueidis.Client, error) {
			return nearcache.NewRueidisWithOptions(nearcache.Options{Redis: option, Prefixes: []string{prefix}})
		}
	}
	c, err := connect()
	if err != nil {
		return partClient{}, err
	}
	cached := func(command rueidis.Cacheable) error { return c.DoCache(ctx, command, time.Hour).Error() }
	return partClient{
		hget:     func(key, field string) error { return cached(c.B().Hget().Key(key).Field(field).Cache()) },
		isMember: func(key, member string) error { return cached(c.B().Sismember().Key(key).Member(member).Cache()) },
		hset: func(key, field, value string) error {
			return c.Do(ctx, c.B().Hset().Key(key).FieldValue().FieldValue(field, value).Build()).Error()
		},
		close: c.Close,
	}, nil
}

// partShares runs each partWorkload on both drop-in clients, and on the libraries' built-in caches.
func partShares(ctx context.Context, server *redistest.Server, _ *redis.Client) (rows []row, err error) {
	cluster, err := redistest.RunCluster(ctx, redistest.ClusterConfig{Replicas: -1})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()
	for _, w := range partWorkloads {
		servers := []*redistest.Server{server}
		if w.cluster {
			servers = cluster.Nodes()
		}
		more, err := w.rows(ctx, servers)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", w.name, err)
		}
		rows = append(rows, more...)
	}
	return rows, nil
}

func (w partWorkload) rows(ctx context.Context, servers []*redistest.Server) (rows []row, err error) {
	for _, library := range []struct {
		name string
		open openPartClient
	}{{"go-redis", openGoRedisParts}, {"rueidis", openRueidisParts}} {
		builtIn, err := w.hits(ctx, servers, library.open, false, 32)
		if err != nil {
			return nil, err
		}
		many, err := w.hits(ctx, servers, library.open, true, 32)
		if err != nil {
			return nil, err
		}
		one, err := w.hits(ctx, servers, library.open, true, 1)
		if err != nil {
			return nil, err
		}
		percent := func(share float64) string { return fmt.Sprintf("%.1f %%", 100*share) }
		rows = append(rows,
			row{what: w.name + ", " + library.name + ": share from L1, 32 goroutines, 1 ms away", figure: percent(many)},
			required("≥ "+percent(w.leastHits), many >= w.leastHits),
			row{"  with the library's built-in cache, if it has one", percent(builtIn), "", true},
			row{"  from L1, with one goroutine", percent(one), "", true},
		)
	}
	return rows, nil
}

// reset gives the workload's keys their first values, and resets the servers' statistics.
func (w partWorkload) reset(ctx context.Context, servers []*redistest.Server) error {
	admin := redis.NewUniversalClient(&redis.UniversalOptions{Addrs: lists.Map(servers, (*redistest.Server).Addr)})
	defer admin.Close()
	pipe := admin.Pipeline()
	pipe.Del(ctx, partsKey)
	for item := range w.items {
		w.seed(ctx, pipe, strconv.Itoa(item))
	}
	_, err := pipe.Exec(ctx)
	for _, s := range servers {
		err = errors.Join(err, s.Command(ctx, "CONFIG", "RESETSTAT").Error())
	}
	return err
}

// hits sends the requests through a new client, and returns the share of reads that have not reached Redis.
func (w partWorkload) hits(
	ctx context.Context, servers []*redistest.Server, open openPartClient, dropIn bool, goroutines int,
) (float64, error) {
	if err := w.reset(ctx, servers); err != nil {
		return 0, err
	}
	far := new(network)
	far.delay.Store(int64(time.Millisecond))
	c, err := open(ctx, lists.Map(servers, (*redistest.Server).Addr), far, dropIn)
	if err != nil {
		return 0, err
	}
	defer c.close()

	var sent atomic.Int64
	var visitors sync.WaitGroup
	failures := make([]error, goroutines)
	for i := range goroutines {
		visitors.Go(func() {
			zipf := rand.NewZipf(rand.New(rand.NewPCG(2, uint64(i))), 1.07, 1, uint64(w.items-1))
			for number := int(sent.Add(1)); number <= w.requests && failures[i] == nil; number = int(sent.Add(1)) {
				failures[i] = w.request(c, number, strconv.FormatUint(zipf.Uint64(), 10))
			}
		})
	}
	visitors.Wait()

	var missed float64
	for _, s := range servers {
		info, err := s.Command(ctx, "INFO", "commandstats").ToString()
		failures = append(failures, err)
		var calls float64
		_, _ = fmt.Sscanf(redistest.InfoField(info, "cmdstat_"+w.read), "calls=%f", &calls) // only the key's owner has any
		missed += calls
	}
	return 1 - missed/float64(w.requests*w.reads), errors.Join(failures...)
}
