package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dgraph-io/ristretto/v2"
	"github.com/maypok86/otter/v2"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

const (
	decodedDoCache = "rueidis DoCache + JSON" // a hit of rueidisaside
	sharedName     = "nearcache with ShareValues"
	flatName       = "nearcache, a struct without references"
)

// hitSuite measures hits. With -baseline, it only compares them with those of that build.
func hitSuite(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	if *baselineFlag != "" {
		return hitsAgainst(rounds)
	}
	rows, err := hits(ctx, server, rounds)
	if err != nil {
		return nil, err
	}
	ways, err := ownValues(ctx, server, rounds)
	return append(rows, ways...), err
}

// hits compares a read that is served from memory. Every hit must read the clock, to check the bound. ristretto and
// otter share their values, so they meet a cache with ShareValues.
func hits(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	const n = 1024 // a power of two, so that picking a key costs nothing to speak of
	data, err := bare(server)
	if err != nil {
		return nil, err
	}
	defer data.Close()
	keys, err := seed(ctx, data, n)
	if err != nil {
		return nil, err
	}
	ids := make([]string, n)
	for i := range ids {
		ids[i] = id(i)
	}

	client, cache, err := open(ctx, server, 0, nearcache.Config[*product]{ShareValues: true, LoadTimeout: time.Hour})
	if err != nil {
		return nil, err
	}
	defer client.Close(ctx)
	copyingClient, copying, err := open(ctx, server, 0, nearcache.Config[*product]{})
	if err != nil {
		return nil, err
	}
	defer copyingClient.Close(ctx)
	flatClient, flat, err := open(ctx, server, 0, nearcache.Config[flatProduct]{})
	if err != nil {
		return nil, err
	}
	defer flatClient.Close(ctx)
	err = errors.Join(warm(ctx, client, cache, n), warm(ctx, copyingClient, copying, n), warm(ctx, flatClient, flat, n))
	if err != nil {
		return nil, err
	}

	plain, err := bareRistretto(ids, 0)
	if err != nil {
		return nil, err
	}
	defer plain.Close()
	withTTL, err := bareRistretto(ids, time.Hour)
	if err != nil {
		return nil, err
	}
	defer withTTL.Close()

	others, err := otter.New(&otter.Options[string, *product]{MaximumSize: 1 << 16, ExpiryCalculator: otter.ExpiryWriting[string, *product](time.Hour)})
	if err != nil {
		return nil, err
	}
	defer others.StopAllGoroutines()
	for i, id := range ids {
		others.Set(id, &product{ID: i, Name: "a thing of use"})
	}

	doCache, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{server.Addr()}})
	if err != nil {
		return nil, err
	}
	defer doCache.Close()

	goRedis := redis.NewClient(&redis.Options{Addr: server.Addr(), Protocol: 3, ClientSideCache: redis.NewLocalCache(redis.CacheConfig{MaxEntries: 2 * n})})
	defer goRedis.Close()

	read := func(i int) rueidis.RedisResult {
		return doCache.DoCache(ctx, doCache.B().Get().Key(keys[i]).Cache(), time.Hour)
	}
	for range 2 {
		for i := range n {
			if err := read(i).Error(); err != nil {
				return nil, err
			}
			if err := goRedis.Get(ctx, keys[i]).Err(); err != nil {
				return nil, err
			}
		}
	}
	if !read(0).IsCacheHit() {
		return nil, fmt.Errorf("rueidis does not hit")
	}

	nearReader := func(cache *nearcache.Cache[*product], ids []string) func(worker, count int) {
		n := len(ids)
		return func(worker, count int) {
			for i := range count {
				if p, err := cache.Get(ctx, ids[(i+worker*n/2)&(n-1)]); err != nil || p.Name == "" {
					panic(err)
				}
			}
		}
	}
	contenders := []contender{
		{nearName, nearReader(copying, ids)},
		{sharedName, nearReader(cache, ids)},
		{flatName, func(worker, count int) {
			for i := range count {
				if p, err := flat.Get(ctx, ids[(i+worker*n/2)&(n-1)]); err != nil || p.Name == "" {
					panic(err)
				}
			}
		}},
		{"ristretto", ristrettoReader(plain, ids)},
		{"ristretto with TTL", ristrettoReader(withTTL, ids)},
		{"otter GetIfPresent with TTL", func(worker, count int) {
			for i := range count {
				if p, ok := others.GetIfPresent(ids[(i+worker*n/2)&(n-1)]); !ok || p.Name == "" {
					panic("miss")
				}
			}
		}},
		{"rueidis DoCache", func(worker, count int) {
			for i := range count {
				if _, err := read((i + worker*n/2) & (n - 1)).ToString(); err != nil {
					panic(err)
				}
			}
		}},
		{decodedDoCache, func(worker, count int) {
			for i := range count {
				var p product
				if err := read((i + worker*n/2) & (n - 1)).DecodeJSON(&p); err != nil {
					panic(err)
				}
			}
		}},
		{"go-redis client-side cache", func(worker, count int) {
			for i := range count {
				if err := goRedis.Get(ctx, keys[(i+worker*n/2)&(n-1)]).Err(); err != nil {
					panic(err)
				}
			}
		}},
		{sharedName + ", one key", nearReader(cache, ids[:1])},
		{"ristretto, one key", ristrettoReader(plain, ids[:1])},
	}
	turns := shortTurns(contenders, 1, rounds)
	one := mediansOf(turns)
	two := mediansOf(shortTurns(contenders, 2, rounds))
	near, shared := one[nearName], one[sharedName]
	loading, err := hitWhileLoading(ctx, cache, ids, ristrettoReader(withTTL, ids), rounds)
	if err != nil {
		return nil, err
	}

	rows := []row{{what: "one goroutine:"}}
	for _, c := range contenders {
		rows = append(rows, row{what: "  " + c.name, figure: fmt.Sprintf("%s, two goroutines %s", thousandths(one[c.name]), thousandths(two[c.name]))})
	}
	against := func(name string) spread { return pairedSpread(turns[sharedName], turns[name]) }
	againstTTL, decoding := against("ristretto with TTL"), pairedSpread(turns[decodedDoCache], turns[nearName])
	scaling := ratio(two[sharedName], shared)
	copyObjects, sharedObjects, flatObjects := allocations(contenders[0]), allocations(contenders[1]), allocations(contenders[2])
	return append(rows[1:],
		decoding.atLeast("rueidis DoCache hit with JSON decoded, against a default hit", 20),
		required("≥ 8.00×", decoding.median >= 8),
		row{what: "a default hit, against one with ShareValues", figure: fmt.Sprintf("%.2f×", ratio(near, shared))},
		againstTTL.atMost("hit with ShareValues, against ristretto with TTL", 0.5),
		against("ristretto").atMost("hit with ShareValues, against ristretto without", 1.5),
		against("otter GetIfPresent with TTL").atMost("hit with ShareValues, against otter's GetIfPresent with TTL", 0.75),
		atLeast("rueidis DoCache hit without decoding, against one with ShareValues",
			ratio(one["rueidis DoCache"], shared), 2.5, raced(one["rueidis DoCache"], shared)),
		atLeast("go-redis client-side cache hit without decoding, against the same",
			ratio(one["go-redis client-side cache"], shared), 8, raced(one["go-redis client-side cache"], shared)),
		atMost("two goroutines with ShareValues: loss of scaling, against ristretto's", scaling/ratio(two["ristretto"], one["ristretto"]), 1.1, ""),
		atMost("two goroutines: the same, against ristretto's with TTL",
			scaling/ratio(two["ristretto with TTL"], one["ristretto with TTL"]), 1.1, ""),
		atMost("two goroutines that read one shared key, time of a hit against one's", ratio(two[sharedName+", one key"], one[sharedName+", one key"]), 0.75,
			fmt.Sprintf(" (ristretto %.2f×)", ratio(two["ristretto, one key"], one["ristretto, one key"]))),
		row{what: "hit with ShareValues while a loader runs, with a context five levels deep, against one without",
			figure: fmt.Sprintf("%.2f×", loading/againstTTL.median)},
		row{what: "allocations of a default hit", figure: fmt.Sprintf("%.2f", copyObjects)},
		row{what: "allocations with ShareValues, and without references", figure: fmt.Sprintf("%.2f and %.2f", sharedObjects, flatObjects)},
		required("0", max(sharedObjects, flatObjects) < 0.01),
	), nil
}

// hitWhileLoading returns the time of a hit, against reference, while a loader is blocked. A hit then searches its context for a loader.
func hitWhileLoading(ctx context.Context, cache *nearcache.Cache[*product], ids []string, reference func(worker, count int), rounds int) (float64, error) {
	started, release, ended := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	go func() {
		_, err := cache.GetFunc(ctx, "blocked", func(context.Context, string) (*product, error) {
			close(started)
			<-release
			return &product{}, nil
		}, nearcache.BypassRedis)
		ended <- err
	}()
	select {
	case <-started:
	case err := <-ended:
		return 0, fmt.Errorf("the loader was not called: %w", err)
	}
	type level int
	deep := context.Background()
	for i := range level(5) {
		deep = context.WithValue(deep, i, i)
	}
	hit := contender{"hit", func(_, count int) {
		for i := range count {
			if p, err := cache.Get(deep, ids[i&(len(ids)-1)]); err != nil || p.Name == "" {
				panic(err)
			}
		}
	}}
	relative := pairedRatio(hit, contender{"reference", reference}, 1, rounds)
	close(release)
	return relative, <-ended
}

func bareRistretto(ids []string, ttl time.Duration) (*ristretto.Cache[string, *product], error) {
	cache, err := ristretto.NewCache(&ristretto.Config[string, *product]{NumCounters: 1 << 19, MaxCost: 64 << 20, BufferItems: 64})
	if err != nil {
		return nil, err
	}
	for i, id := range ids {
		cache.SetWithTTL(id, &product{ID: i, Name: "a thing of use"}, 400, ttl)
	}
	cache.Wait()
	for _, id := range ids {
		if _, ok := cache.Get(id); !ok {
			return nil, fmt.Errorf("ristretto does not hold %q", id)
		}
	}
	return cache, nil
}

func ristrettoReader(cache *ristretto.Cache[string, *product], ids []string) func(worker, count int) {
	n := len(ids)
	return func(worker, count int) {
		for i := range count {
			if p, ok := cache.Get(ids[(i+worker*n/2)&(n-1)]); !ok || p.Name == "" {
				panic("miss")
			}
		}
	}
}
