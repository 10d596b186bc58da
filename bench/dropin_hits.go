package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A hitWorkload is a sequence of requests on which Attach is compared with go-redis's own cache. One goroutine sends
// them without a pause, which leaves a background fence the least time.
type hitWorkload struct {
	name             string
	items            int // keys, fields or members
	warmUp, requests int
	seed             func(ctx context.Context, pipe redis.Pipeliner, item string) // may be nil
	request          func(ctx context.Context, v *visitor) error

	read         string  // the command that each request sends once, and whose hits count
	leastHits    float64 // the required share, or 0
	mostCommands float64 // the allowed multiple of plain go-redis's commands, or 0
}

// A visitor sends the requests of one run.
type visitor struct {
	rdb    *redis.Client
	random *rand.Rand
	zipf   *rand.Zipf
	number int // of the request
}

func (v *visitor) popularItem() string { return strconv.FormatUint(v.zipf.Uint64(), 10) }

const hitsKey = prefix + "hits:"

func seedStrings(size int) func(context.Context, redis.Pipeliner, string) {
	value := strings.Repeat("x", size)
	return func(ctx context.Context, pipe redis.Pipeliner, item string) { pipe.Set(ctx, hitsKey+item, value, 0) }
}

var hitWorkloads = []hitWorkload{
	{
		name: "the top 100 after a visitor's rank", items: 2000, requests: 2000, read: "zrange",
		seed: func(ctx context.Context, pipe redis.Pipeliner, item string) {
			pipe.ZIncrBy(ctx, hitsKey, float64(len(item)), item)
		},
		request: func(ctx context.Context, v *visitor) error {
			rank := v.rdb.ZRank(ctx, hitsKey, strconv.Itoa(v.number))
			return errors.Join(rank.Err(), v.rdb.ZRangeWithScores(ctx, hitsKey, 0, 99).Err())
		},
	},
	{
		name: "Zipf HGET on one unchanged hash", items: 10_000, requests: 20_000, read: "hget",
		seed:    func(ctx context.Context, pipe redis.Pipeliner, item string) { pipe.HSet(ctx, hitsKey, item, "on") },
		request: func(ctx context.Context, v *visitor) error { return v.rdb.HGet(ctx, hitsKey, v.popularItem()).Err() },
	},
	{
		name: "Zipf GET from a cold start, 1 % writes", items: 20_000, requests: 20_000, read: "get", leastHits: 0.72,
		seed: seedStrings(100),
		request: func(ctx context.Context, v *visitor) error {
			err := v.rdb.Get(ctx, hitsKey+v.popularItem()).Err()
			if err != nil || v.number%100 != 0 {
				return err
			}
			return v.rdb.Set(ctx, hitsKey+v.popularItem(), v.number, 0).Err()
		},
	},
	{
		name: "cache-aside that fills with SET NX", items: 20_000, requests: 20_000, read: "get",
		request: func(ctx context.Context, v *visitor) error {
			key := hitsKey + v.popularItem()
			err := v.rdb.Get(ctx, key).Err()
			if errors.Is(err, redis.Nil) {
				return v.rdb.SetNX(ctx, key, "loaded", time.Hour).Err()
			}
			return err
		},
	},
	{
		name: "Zipf MGET of 20 small values", items: 100_000, warmUp: 1000, requests: 3000, read: "mget",
		mostCommands: 1.3, seed: seedStrings(100),
		request: func(ctx context.Context, v *visitor) error {
			keys := make([]string, 20)
			for i := range keys {
				keys[i] = hitsKey + v.popularItem()
			}
			return v.rdb.MGet(ctx, keys...).Err()
		},
	},
	{
		name: "MGET of 49 popular values of 1 kB and a new one", items: 1100, requests: 1000, read: "mget",
		seed: seedStrings(1000),
		request: func(ctx context.Context, v *visitor) error {
			keys := []string{hitsKey + strconv.Itoa(100+v.number)}
			for _, item := range v.random.Perm(100)[:49] {
				keys = append(keys, hitsKey+strconv.Itoa(item))
			}
			return v.rdb.MGet(ctx, keys...).Err()
		},
	},
}

// A cacheKind says which cache a go-redis client uses.
type cacheKind int

const (
	noCache cacheKind = iota
	goRedisCache
	attachedCache
	cacheKinds
)

// A hitResult is what one run has cost.
type hitResult struct {
	hits            float64 // the share of requests whose read did not reach Redis
	commands, bytes float64 // that Redis has executed and sent
	mean, p99       time.Duration
}

// hitShares runs each hitWorkload with each kind of cache.
func hitShares(ctx context.Context, server *redistest.Server, admin *redis.Client) (rows []row, err error) {
	for _, w := range hitWorkloads {
		var results [cacheKinds]hitResult
		for kind := range cacheKinds {
			results[kind], err = w.run(ctx, server, admin, kind)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", w.name, err)
			}
		}
		rows = append(rows, w.rows(results[attachedCache], results[goRedisCache], results[noCache])...)
	}
	return rows, nil
}

func (w hitWorkload) rows(attached, own, plain hitResult) []row {
	percent := func(share float64) string { return fmt.Sprintf("%.1f %%", 100*share) }
	latency := func(r hitResult) string { return fmt.Sprintf("%d (%d)", r.mean.Microseconds(), r.p99.Microseconds()) }
	rows := []row{{what: w.name + ": share from L1 alone", figure: percent(attached.hits)}}
	if w.leastHits > 0 {
		rows = append(rows, required("≥ "+percent(w.leastHits), attached.hits >= w.leastHits))
	}
	commands := untargeted("  Redis commands, against plain go-redis", attached.commands/plain.commands)
	if w.mostCommands > 0 {
		commands = atMost(commands.what, attached.commands/plain.commands, w.mostCommands, "")
	}
	latencies := latency(attached) + ", " + latency(own) + ", " + latency(plain)
	return append(rows,
		row{"  with the cache of go-redis " + redis.Version(), percent(own.hits), "", true},
		commands,
		untargeted("  bytes from Redis, against plain go-redis", attached.bytes/plain.bytes),
		row{"  µs per request, mean (p99): attached, go-redis's cache, plain", latencies, "", true},
	)
}

// reset gives the workload's keys their first values.
func (w hitWorkload) reset(ctx context.Context, admin *redis.Client) error {
	pipe := admin.Pipeline()
	pipe.Del(ctx, hitsKey)
	for i := range w.items {
		if w.seed == nil {
			pipe.Del(ctx, hitsKey+strconv.Itoa(i))
		} else {
			w.seed(ctx, pipe, strconv.Itoa(i))
		}
	}
	_, err := pipe.Exec(ctx)
	return err
}

// run sends the requests through a new client.
func (w hitWorkload) run(
	ctx context.Context, server *redistest.Server, admin *redis.Client, kind cacheKind,
) (result hitResult, err error) {
	if err := w.reset(ctx, admin); err != nil {
		return result, err
	}
	options := &redis.Options{Addr: server.Addr(), Protocol: 3}
	if kind == goRedisCache {
		options.ClientSideCacheConfig = &redis.ClientSideCacheConfig{MaxEntries: 1 << 17}
		options.ClientSideCacheRefreshOnInvalidate = true
		options.ClientSideCacheCoalesceMisses = true
	}
	v := &visitor{rdb: redis.NewClient(options), random: rand.New(rand.NewPCG(1, 2))}
	defer v.rdb.Close()
	v.zipf = rand.NewZipf(v.random, 1.07, 1, uint64(w.items-1))
	if kind == attachedCache {
		near, err := goredis.Attach(ctx, v.rdb, prefix)
		if err != nil {
			return result, err
		}
		defer near.Close(ctx)
	}
	if _, err := w.send(ctx, v, w.warmUp); err != nil {
		return result, err
	}
	if err := admin.ConfigResetStat(ctx).Err(); err != nil {
		return result, err
	}
	began := time.Now()
	times, err := w.send(ctx, v, w.requests)
	if err != nil {
		return result, err
	}
	result.mean = time.Since(began) / time.Duration(w.requests)
	result.p99 = percentile(times, 0.99)

	info := admin.InfoMap(ctx, "all")
	var reads float64 // these include the refreshes of go-redis's cache
	_, readsErr := fmt.Sscanf(info.Item("Commandstats", "cmdstat_"+w.read), "calls=%f", &reads)
	_, commandsErr := fmt.Sscan(info.Item("Stats", "total_commands_processed"), &result.commands)
	_, bytesErr := fmt.Sscan(info.Item("Stats", "total_net_output_bytes"), &result.bytes)
	result.hits = max(1-reads/float64(w.requests), 0)
	return result, errors.Join(info.Err(), readsErr, commandsErr, bytesErr)
}

// send sends requests, and returns the time of each.
func (w hitWorkload) send(ctx context.Context, v *visitor, requests int) ([]time.Duration, error) {
	times := make([]time.Duration, requests)
	for i := range times {
		began := time.Now()
		if err := w.request(ctx, v); err != nil {
			return nil, err
		}
		times[i] = time.Since(began)
		v.number++
	}
	return times, nil
}
