package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A workload sends one request for a key.
type workload struct {
	name    string
	request func(ctx context.Context, rdb *redis.Client, key string) error
}

// neverHit are the workloads in which every read follows a write of its key.
var neverHit = []workload{
	{"sliding sessions", func(ctx context.Context, rdb *redis.Client, key string) error {
		return errors.Join(rdb.Get(ctx, key).Err(), rdb.Set(ctx, key, 1, time.Hour).Err())
	}},
	{"GETEX", func(ctx context.Context, rdb *redis.Client, key string) error {
		return rdb.GetEx(ctx, key, time.Hour).Err()
	}},
	{"counters", func(ctx context.Context, rdb *redis.Client, key string) error {
		return errors.Join(rdb.Incr(ctx, key).Err(), rdb.Get(ctx, key).Err())
	}},
}

// dropIns measures the workloads that a cache can make worse, with and without goredis.Attach.
func dropIns(ctx context.Context, server *redistest.Server, rounds int) (rows []row, err error) {
	plain, attached := redis.NewClient(&redis.Options{Addr: server.Addr()}), redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer plain.Close()
	defer attached.Close()
	near, err := goredis.Attach(ctx, attached, prefix)
	if err != nil {
		return nil, err
	}
	defer near.Close(ctx)
	// Redis sends no invalidations for the plain client's keys. For the floor's keys it sends them to a connection that discards them.
	const discarded = "discard:"
	leave, err := audience{trackers: 1, prefixes: []string{discarded}}.attend(ctx, server)
	defer func() { err = errors.Join(err, leave()) }()
	if err != nil {
		return nil, err
	}
	for _, w := range neverHit {
		contenders := make([]contender, 3)
		for i, c := range []struct {
			name   string
			rdb    *redis.Client
			prefix string
		}{{"plain", plain, "plain:"}, {"attached", attached, prefix}, {"floor", plain, discarded}} {
			keys := make([]string, goRedisKeys)
			pairs := make([]any, 0, 2*len(keys))
			for n := range keys {
				keys[n] = fmt.Sprint(c.prefix, w.name, ":", n)
				pairs = append(pairs, keys[n], 1)
			}
			if err := plain.MSet(ctx, pairs...).Err(); err != nil {
				return nil, err
			}
			contenders[i] = contender{c.name, reader(keys, func(key string) error { return w.request(ctx, c.rdb, key) })}
		}
		var sent [2]int
		for i := range sent {
			if sent[i], err = commandsDuring(ctx, plain, func() { contenders[i].run(0, 2*goRedisKeys) }); err != nil {
				return nil, err
			}
		}
		toFloor := pairedRatio(contenders[1], contenders[2], 2, rounds)
		rows = append(rows,
			atMost(w.name+": Redis commands, against plain go-redis", float64(sent[1])/float64(sent[0]), 1.1, ""),
			atMost("  time, against the floor: plain go-redis while a connection discards the invalidations", toFloor, 1.05, ""),
			requiredAtMost(toFloor, 1.2),
			untargeted("  throughput, against plain go-redis", pairedRatio(contenders[0], contenders[1], 2, rounds)))
	}
	share, err := hashShare(ctx, attached, near)
	if err != nil {
		return nil, err
	}
	rows = append(rows, row{"HGET over an unchanged hash of 300 fields, share from L1", fmt.Sprintf("%.1f %%", 100*share), "≥ 99 %", share >= 0.99})
	locked := func(rdb *redis.Client) func(worker, count int) {
		return reader(slices.Repeat([]string{flagsKey}, goRedisKeys), func(key string) error {
			return errors.Join(rdb.SetNX(ctx, "lock", 1, 0).Err(), rdb.HGetAll(ctx, key).Err())
		})
	}
	times := race([]contender{{"plain", locked(plain)}, {"attached", locked(attached)}}, 2, rounds)
	rows = append(rows, untargeted("HGETALL of it after a lock: throughput, against plain go-redis", ratio(times["plain"], times["attached"])))
	for _, measure := range []func(context.Context, *redistest.Server, *redis.Client) ([]row, error){readOnce, scripted, hitShares, partShares} {
		more, err := measure(ctx, server, plain)
		if err != nil {
			return nil, err
		}
		rows = append(rows, more...)
	}
	return rows, nil
}

// A dropInClient has the same calls for both drop-in clients. They panic on an error.
type dropInClient struct {
	node     *nearcache.Client
	get      func(key string)
	mget     func(keys ...string)
	isMember func(key, member string)
	script   func(key string)
}

// eachDropIn calls do with a new client of each library.
func eachDropIn(ctx context.Context, server *redistest.Server, exempt []string, do func(library string, c dropInClient) error) error {
	const script = "return redis.call('INCR', KEYS[1])"
	must := func(err error) {
		if err != nil && !errors.Is(err, redis.Nil) && !rueidis.IsRedisNil(err) {
			panic(err)
		}
	}
	options := nearcache.Options{Prefixes: []string{prefix}, UnorderedPrefixes: exempt}
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer rdb.Close()
	near, err := goredis.AttachWithOptions(ctx, rdb, options)
	if err != nil {
		return err
	}
	err = do("go-redis", dropInClient{near.Client(),
		func(key string) { must(rdb.Get(ctx, key).Err()) },
		func(keys ...string) { must(rdb.MGet(ctx, keys...).Err()) },
		func(key, member string) { must(rdb.SIsMember(ctx, key, member).Err()) },
		func(key string) { must(rdb.Eval(ctx, script, []string{key}).Err()) },
	})
	if err = errors.Join(err, near.Close(ctx)); err != nil {
		return err
	}
	options.Redis.InitAddress = []string{server.Addr()}
	c, err := nearcache.NewRueidisWithOptions(options)
	if err != nil {
		return err
	}
	defer c.Close()
	node, _ := nearcache.FromRueidis(c)
	cached := func(command rueidis.Cacheable) { must(c.DoCache(ctx, command, time.Hour).Error()) }
	return do("rueidis", dropInClient{node,
		func(key string) { cached(c.B().Get().Key(key).Cache()) },
		func(keys ...string) { cached(c.B().Mget().Key(keys...).Cache()) },
		func(key, member string) { cached(c.B().Sismember().Key(key).Member(member).Cache()) },
		func(key string) { must(c.Do(ctx, c.B().Eval().Script(script).Numkeys(1).Key(key).Build()).Error()) },
	})
}

// readOnce counts the commands of reads that never repeat. The first tenth of them shows that to a new client, and is not counted.
func readOnce(ctx context.Context, server *redistest.Server, plain *redis.Client) (rows []row, err error) {
	for _, w := range []struct {
		name  string
		reads int
		read  func(c dropInClient, id string)
	}{
		{"keys", 10_000, func(c dropInClient, id string) { c.get(prefix + "once:" + id) }},
		{"members", 10_000, func(c dropInClient, id string) { c.isMember(prefix+"seen", id) }},
		{"keys in MGETs of 100", 1000, func(c dropInClient, id string) {
			keys := make([]string, 100)
			for i := range keys {
				keys[i] = fmt.Sprint(prefix, "page:", id, ":", i)
			}
			c.mget(keys...)
		}},
	} {
		if err := eachDropIn(ctx, server, nil, func(library string, c dropInClient) error {
			read := func(from, count int) {
				for i := range count {
					w.read(c, strconv.Itoa(from+i))
				}
			}
			read(w.reads, w.reads/10)
			sent, err := commandsDuring(ctx, plain, func() { read(0, w.reads) })
			rows = append(rows, atMost(fmt.Sprintf("%s that are read once, %s: Redis commands for each read", w.name, library), float64(sent)/float64(w.reads), 1.05, ""))
			return err
		}); err != nil {
			return nil, err
		}
	}
	return rows, nil
}

// scripted counts the hits of requests that run a rate-limiting script and then read 20 unchanged keys.
func scripted(ctx context.Context, server *redistest.Server, _ *redis.Client) (rows []row, err error) {
	const goroutines, requests, reads = 32, 50, 20
	err = eachDropIn(ctx, server, []string{"rate:"}, func(library string, c dropInClient) error {
		hits := func(limiter string) float64 {
			before := c.node.Stats().Caches["rueidis"].LocalHits
			together(contender{run: func(worker, count int) {
				for range count {
					if limiter != "" {
						c.script(limiter + strconv.Itoa(worker))
					}
					for i := range reads {
						c.get(prefix + "product:" + strconv.Itoa(i))
					}
				}
			}}, goroutines, requests)
			return float64(c.node.Stats().Caches["rueidis"].LocalHits - before)
		}
		hits("") // warms up
		without := hits("")
		rows = append(rows,
			atLeast("hits of 32 goroutines with an exempt script in each request, "+library+", against no script", hits("rate:")/without, 0.95, ""),
			untargeted("  with a script that is not exempt", hits("ordered:")/without))
		return nil
	})
	return rows, err
}

// commandsDuring returns how many commands Redis executes while do runs.
func commandsDuring(ctx context.Context, rdb *redis.Client, do func()) (int, error) {
	total := func() (int, error) {
		return strconv.Atoi(rdb.InfoMap(ctx, "stats").Item("Stats", "total_commands_processed"))
	}
	before, err := total()
	if err != nil {
		return 0, err
	}
	do()
	after, err := total()
	return after - before, err
}

const flagsKey = prefix + "flags"

// hashShare reads each field of a hash 1,000 times, starting with an empty L1, and returns the share of hits.
func hashShare(ctx context.Context, rdb *redis.Client, near *goredis.Near) (float64, error) {
	const fields, rounds, key = 300, 1000, flagsKey
	for i := range fields {
		if err := rdb.HSet(ctx, key, i, "on").Err(); err != nil {
			return 0, err
		}
	}
	hits := func() uint64 { return near.Client().Stats().Caches["rueidis"].LocalHits }
	before := hits()
	for i := range fields * rounds {
		if err := rdb.HGet(ctx, key, strconv.Itoa(i%fields)).Err(); err != nil {
			return 0, err
		}
	}
	return float64(hits()-before) / (fields * rounds), nil
}
