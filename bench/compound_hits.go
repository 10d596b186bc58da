package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/go-nearcache/nearcache"
)

// indexHits compares a hit by second key with a plain hit. Keys allocates its slice, as in the manual.
func indexHits(ctx context.Context, client *nearcache.Client, n int, plain contender, rounds int) ([]row, error) {
	names, ids := make([]string, n), make(map[string]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("maker%d@example.com", i)
		ids[names[i]] = strconv.Itoa(i)
	}
	products, err := nearcache.New(client, nearcache.Config[*product]{
		Name: "indexed", Prefix: prefix + "indexed:",
		Load: func(_ context.Context, id string) (*product, error) {
			i, err := strconv.Atoi(id)
			return &product{ID: i, Name: names[i]}, err
		},
	})
	if err != nil {
		return nil, err
	}
	const byNamePrefix = prefix + "by-name:"
	byName, err := nearcache.NewIndex(client, products, nearcache.IndexConfig[*product]{
		Prefix: byNamePrefix,
		Find:   func(_ context.Context, name string) (string, error) { return ids[name], nil },
		Keys:   func(p *product) []string { return []string{p.Name} },
	})
	if err != nil {
		return nil, err
	}
	hit := contender{"index", func(worker, count int) {
		for i := range count {
			if p, err := byName.Get(ctx, names[(i+worker*n/2)&(n-1)]); err != nil || p.Name == "" {
				panic(err)
			}
		}
	}}
	hits := func() uint64 {
		caches := client.Stats().Caches
		return caches["indexed"].LocalHits + caches[byNamePrefix].LocalHits
	}
	for range 50 {
		before := hits()
		hit.run(0, n)
		if hits()-before < uint64(2*n) {
			continue
		}
		plainHits, objects := pairedRatio(hit, plain, 1, rounds), allocations(hit)
		return []row{
			{what: "a hit by second key, against a plain hit", figure: fmt.Sprintf("%.2f×", plainHits)},
			requiredAtMost(plainHits, 2.5),
			{what: "its allocations", figure: fmt.Sprintf("%.2f", objects)},
			required("1, that of Keys", objects < 1.01),
		}, nil
	}
	return nil, errors.New("L1 does not hold the indexed products")
}
