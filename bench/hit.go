package main

import (
	"context"
	"fmt"
	"time"

	"github.com/dgraph-io/ristretto/v2"
	"github.com/maypok86/otter/v2"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// hits compares a read that is served from memory. Every hit must read the clock, to check the bound.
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

	client, cache, err := open(ctx, server, 0, nearcache.Config[*product]{LoadTimeout: time.Hour})
	if err != nil {
		return nil, err
	}
	defer client.Close(ctx)
	if err := warm(ctx, client, cache, n); err != nil {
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

	nearReader := func(ids []string) func(worker, count int) {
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
		{"nearcache", nearReader(ids)},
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
		{"rueidis DoCache + JSON", func(worker, count int) {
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
		{"nearcache, one key", nearReader(ids[:1])},
		{"ristretto, one key", ristrettoReader(plain, ids[:1])},
	}
	turns := shortTurns(contenders, 1, rounds)
	one := mediansOf(turns)
	two := mediansOf(shortTurns(contenders, 2, rounds))
	near := one["nearcache"]
	loading, err := hitWhileLoading(ctx, cache, ids, ristrettoReader(withTTL, ids), rounds)
	if err != nil {
		return nil, err
	}

	rows := []row{{what: "one goroutine:"}}
	for _, c := range contenders {
		rows = append(rows, row{what: "  " + c.name, figure: fmt.Sprintf("%s, two goroutines %s", thousandths(one[c.name]), thousandths(two[c.name]))})
	}
	against := func(name string) spread { return pairedSpread(turns["nearcache"], turns[name]) }
	againstTTL := against("ristretto with TTL")
	return append(rows[1:],
		againstTTL.atMost("hit, against ristretto with TTL", 0.5),
		against("ristretto").atMost("hit, against ristretto without", 1.5),
		against("otter GetIfPresent with TTL").atMost("hit, against otter's GetIfPresent with TTL", 0.75),
		atLeast("rueidis DoCache hit, against a hit", ratio(one["rueidis DoCache"], near), 2.5, raced(one["rueidis DoCache"], near)),
		atLeast("the same with JSON decoded", ratio(one["rueidis DoCache + JSON"], near), 15, raced(one["rueidis DoCache + JSON"], near)),
		atLeast("go-redis client-side cache hit, against a hit", ratio(one["go-redis client-side cache"], near), 8, raced(one["go-redis client-side cache"], near)),
		atMost("two goroutines: loss of scaling, against ristretto's", ratio(two["nearcache"], near)/ratio(two["ristretto"], one["ristretto"]), 1.1, ""),
		atMost("two goroutines: the same, against ristretto's with TTL",
			ratio(two["nearcache"], near)/ratio(two["ristretto with TTL"], one["ristretto with TTL"]), 1.1, ""),
		atMost("two goroutines that read one key, time of a hit against one's", ratio(two["nearcache, one key"], one["nearcache, one key"]), 0.75,
			fmt.Sprintf(" (ristretto %.2f×)", ratio(two["ristretto, one key"], one["ristretto, one key"]))),
		row{what: "hit while a loader runs, with a context five levels deep, against a hit",
			figure: fmt.Sprintf("%.2f×", loading/againstTTL.median)},
		row{"allocations of a hit", fmt.Sprintf("%.2f", allocations(contenders[0])), "0", allocations(contenders[0]) < 0.01},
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
