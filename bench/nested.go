package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/localcache"
)

// nestedValues measures derived values that read other derived values.
func nestedValues(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	client, cache, ids, err := openHot(ctx, server)
	if err != nil {
		return nil, err
	}
	defer client.Close(ctx)
	graph, err := unkeptGraph(ctx, client, cache)
	if err != nil {
		return nil, err
	}
	menu, err := derived.New(client, derived.Config[int, int]{Name: "menu", Compute: func(ctx context.Context, _ int) (int, error) {
		products, err := cache.GetMany(ctx, ids[:1000])
		return len(products), err
	}})
	if err != nil {
		return nil, err
	}
	rows := graph
	for i, input := range []struct {
		name string
		read func(context.Context, int) (int, error)
	}{
		{"one nested value of 1,000 inputs", func(ctx context.Context, _ int) (int, error) { return menu.Get(ctx, 0) }},
		{"one input", func(ctx context.Context, _ int) (int, error) {
			_, err := cache.Get(ctx, ids[0])
			return 1, err
		}},
	} {
		bytes, took, err := dependents(ctx, client, input.read, min(rounds, 3))
		if err != nil {
			return nil, err
		}
		size := row{what: "heap of a value that reads " + input.name, figure: fmt.Sprint(bytes, " B")}
		if i == 0 {
			size.target, size.met = "≤ 500 B", bytes <= 500
			rows = append(rows, size, required("≤ 1 KB", bytes <= 1000))
		} else {
			rows = append(rows, size)
		}
		rows = append(rows, row{"invalidating an input of 100,000 such values", took.Round(10 * time.Microsecond).String(), "≤ 10ms", took <= 10*time.Millisecond})
	}
	return rows, nil
}

// unkeptGraph counts the computations for one read of 25 roles. Each inherits from the three roles of the next level.
func unkeptGraph(ctx context.Context, client *nearcache.Client, cache *nearcache.Cache[*product]) ([]row, error) {
	const levels, n = 8, 25
	var roles *derived.Cache[int, int]
	roles, err := derived.New(client, derived.Config[int, int]{Name: "roles", Timeout: time.Minute, Compute: func(ctx context.Context, role int) (int, error) {
		_, err := cache.Get(ctx, id(0), nearcache.BypassL1) // so that no value is kept
		for next, level := 1, (role+2)/3; next <= 3 && level < levels && err == nil; next++ {
			_, err = roles.Get(ctx, 3*level+next)
		}
		return role, err
	}})
	if err != nil {
		return nil, err
	}
	_, err = roles.Get(ctx, 0)
	stats := roles.Stats()
	if err == nil && stats.NotKept != stats.Computations {
		err = errors.New("a role was kept")
	}
	each := float64(stats.Computations) / n
	return []row{
		atMost("computations for one read of n values that are not kept, against n", each, 1, ""),
		requiredAtMost(each, 2),
	}, err
}

// dependents makes 100,000 values that all depend on the first product. It returns the heap of one, and the median time that the
// goroutine of a push needs to invalidate them all.
func dependents(ctx context.Context, client *nearcache.Client, compute func(context.Context, int) (int, error), rounds int) (bytes int64, took time.Duration, err error) {
	const count = 100_000
	pages, err := derived.New(client, derived.Config[int, int]{Name: "pages", Compute: compute})
	if err != nil {
		return 0, 0, err
	}
	defer pages.Close(ctx)
	node := extension.NodeOf(client)
	settled := func() int64 {
		node.Local.Wait()
		heap()
		time.Sleep(200 * time.Millisecond) // for the cleanups
		return heap()
	}
	var times []float64
	before := settled()
	for round := range rounds {
		for page := range count {
			if _, err := pages.Get(ctx, page); err != nil {
				return 0, 0, err
			}
		}
		if after := settled(); round == 0 {
			bytes = (after - before) / count
		}
		if stats := pages.Stats(); stats.NotKept > 0 || !pages.Explain(0).Kept {
			return 0, 0, fmt.Errorf("L1 does not hold all values: %+v", stats)
		}
		runtime.GC()
		began := time.Now()
		node.Invalidate(prefix+id(0), localcache.Tracking)
		times = append(times, float64(time.Since(began)))
		if pages.Explain(0).Kept || pages.Explain(count-1).Kept {
			return 0, 0, errors.New("a value has outlived its input")
		}
	}
	return bytes, time.Duration(median(times)), nil
}
