package main

import (
	"context"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// keyTracking compares a hit and a miss under RequireKeyTracking with those under BCAST.
// The miss shares the tracking connection, so other goroutines write and read it. Without a loader it takes a second
// round trip, because it must not register an absent key.
func keyTracking(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	defer server.Command(ctx, "FLUSHALL")
	byKey := nearcache.Options{Tracking: nearcache.RequireKeyTracking}
	hit, err := hitAgainstDefault(ctx, server, rounds, "hit with RequireKeyTracking, against BCAST", byKey)
	if err != nil {
		return nil, err
	}
	rows := []row{hit}
	for _, c := range []struct {
		name       string
		load       func(context.Context, string) (string, error)
		roundTrips float64
	}{
		{"miss with RequireKeyTracking, p50 against BCAST", neverLoad, 1},
		{"  without a loader, in two round trips", nil, 2},
	} {
		config := nearcache.Config[string]{Codec: nearcache.String(), Load: c.load}
		times, err := missTimes(ctx, server, rounds*1000, config, byKey, nearcache.Options{})
		if err != nil {
			return nil, err
		}
		own, bcast := times[0], times[1]
		rows = append(rows,
			atMost(c.name, ratio(own, bcast), c.roundTrips, timed(own, bcast)),
			requiredAtMost(ratio(own, bcast), 1.3*c.roundTrips))
	}
	return rows, nil
}

func neverLoad(_ context.Context, key string) (string, error) {
	return "", fmt.Errorf("the loader was called for %q, which Redis holds", key)
}

// missTimes opens a node for each of the options, and returns its median time of n misses that Redis serves.
func missTimes(
	ctx context.Context, server *redistest.Server, n int, config nearcache.Config[string], options ...nearcache.Options,
) ([]time.Duration, error) {
	data, err := bare(server)
	if err != nil {
		return nil, err
	}
	defer data.Close()
	keys, err := seed(ctx, data, n*len(options)) // a second reader of a key would find it in the CPU's cache
	if err != nil {
		return nil, err
	}
	var reads []func(int)
	for node, o := range options {
		client, cache, err := openWith(ctx, server, o, config)
		if err != nil {
			return nil, err
		}
		defer client.Close(ctx)
		reads = append(reads, func(i int) {
			if _, err := cache.Get(ctx, keys[node*n+i][len(prefix):]); err != nil {
				panic(err)
			}
		})
	}
	return lists.Map(samples(n, reads...), func(all []time.Duration) time.Duration { return percentile(all, 0.5) }), nil
}

// hitAgainstDefault compares a hit of a client with other options to a hit with the default options.
func hitAgainstDefault(
	ctx context.Context, server *redistest.Server, rounds int, what string, other nearcache.Options,
) (row, error) {
	const n = 1024 // a power of two, so that picking a key is free
	data, err := bare(server)
	if err != nil {
		return row{}, err
	}
	defer data.Close()
	if _, err := seed(ctx, data, n); err != nil {
		return row{}, err
	}
	ids := make([]string, n)
	for i := range ids {
		ids[i] = id(i)
	}
	var contenders []contender
	for name, options := range map[string]nearcache.Options{"default": {}, "other": other} {
		client, cache, err := openWith(ctx, server, options, nearcache.Config[*product]{ShareValues: true})
		if err != nil {
			return row{}, err
		}
		defer client.Close(ctx)
		if err := warm(ctx, client, cache, n); err != nil {
			return row{}, err
		}
		contenders = append(contenders, contender{name, func(_, count int) {
			for i := range count {
				if p, err := cache.Get(ctx, ids[i&(n-1)]); err != nil || p.Name == "" {
					panic(err)
				}
			}
		}})
	}
	times := race(contenders, 1, rounds)
	return atMost(what, ratio(times["other"], times["default"]), 1.05, raced(times["other"], times["default"])), nil
}
