package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"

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
		times := race(contenders, 2, rounds)
		rows = append(rows,
			atMost(w.name+": Redis commands, against plain go-redis", float64(sent[1])/float64(sent[0]), 1.1, ""),
			atMost("  time, against the floor: plain go-redis while a connection discards the invalidations", ratio(times["attached"], times["floor"]), nearFloor, ""),
			untargeted("  throughput, against plain go-redis", ratio(times["plain"], times["attached"])))
	}
	share, err := hashShare(ctx, attached, near)
	return append(rows, row{"HGET over an unchanged hash of 300 fields, share from L1", fmt.Sprintf("%.1f %%", 100*share), "≥ 99 %", share >= 0.99}), err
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

// hashShare reads each field of a hash 1,000 times, starting with an empty L1, and returns the share of hits.
func hashShare(ctx context.Context, rdb *redis.Client, near *goredis.Near) (float64, error) {
	const fields, rounds, key = 300, 1000, prefix + "flags"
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
