package main

import (
	"context"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/dgraph-io/ristretto/v2"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/localcache"
)

// memory writes ten times the budget of L1 and compares the heap with the budget.
func memory(context.Context, *redistest.Server, int) ([]row, error) {
	const budget = 64 << 20
	var rows []row
	for _, size := range []int{32, 1 << 10, 64 << 10} {
		used, items, err := overfill(budget, size, 10*budget/size)
		if err != nil {
			return nil, err
		}
		rows = append(rows, atMost(fmt.Sprintf("heap against MaxBytes, values of %d B", size), float64(used)/budget, 1.25,
			fmt.Sprintf(" (%d items, %d B each)", items, used/max(items, 1))))
	}
	return rows, nil
}

// entries counts the values of 30 bytes that L1 holds when it is full.
func entries(context.Context, *redistest.Server, int) (rows []row, err error) {
	for _, budget := range []int{4 << 20, 12 << 20, 64 << 20} {
		used, items, err := overfill(budget, 30, budget/30)
		if err != nil {
			return nil, err
		}
		what := fmt.Sprintf("heap against MaxBytes of %d MiB, values of 30 B", budget>>20)
		rows = append(rows, atMost(what, float64(used)/float64(budget), 1.25, fmt.Sprintf(" (%d items)", items)))
	}
	return rows, nil
}

// overfill writes values of one size into a new L1, and returns its heap and its number of entries.
func overfill(budget, size, values int) (used, items int64, err error) {
	before := heap()
	cache, err := localcache.New(localcache.Options{MaxBytes: int64(budget)})
	if err != nil {
		return 0, 0, err
	}
	defer cache.Close()
	shard := cache.NewShard()
	shard.Renew(localcache.Now())
	view := localcache.NewView[string](cache, "memory")
	for i := range values {
		key := view.Key(fmt.Sprint(i))
		view.Fill(key, view.Token(key, shard), strings.Repeat("x", size), localcache.Never, int64(size))
	}
	cache.Wait()
	return heap() - before, cache.Stats().Items, nil
}

func heap() int64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// smallEntries compares values of 30 bytes in L1 with as many in a bare ristretto cache: the heap, and a cycle of the garbage collector.
// The cycle is longer because both the index and ristretto point to each entry.
func smallEntries(context.Context, *redistest.Server, int) ([]row, error) {
	const n = 1_000_000
	measure := func(open func() (fill func(key, value string), items func() int, end func())) (each float64, cycle time.Duration) {
		before := heap()
		fill, items, end := open()
		defer end()
		for i := range n {
			fill(strconv.Itoa(i), strings.Repeat("v", 30))
		}
		each = float64(heap()-before) / float64(items())
		var cycles []float64
		for range 7 {
			began := time.Now()
			runtime.GC()
			cycles = append(cycles, float64(time.Since(began)))
		}
		return each, time.Duration(median(cycles))
	}
	nearEach, nearCycle := measure(func() (func(key, value string), func() int, func()) {
		cache, err := localcache.New(localcache.Options{MaxBytes: 400 * n}) // nearly full, so that it has all its counters
		if err != nil {
			panic(err)
		}
		shard, view := cache.NewShard(), localcache.NewView[string](cache, "memory")
		shard.Renew(localcache.Now())
		filled := 0
		return func(key, value string) {
			k := view.Key(key)
			view.Fill(k, view.Token(k, shard), value, localcache.Never, 32)
			if filled++; filled%1000 == 0 {
				cache.Wait() // else they pile up in the window, which is cheaper than ristretto
			}
		}, func() int { return int(cache.Stats().Items) }, cache.Close
	})
	bareEach, bareCycle := measure(func() (func(key, value string), func() int, func()) {
		kept := 0
		cache, err := ristretto.NewCache(&ristretto.Config[string, string]{NumCounters: 10 * int64(n), MaxCost: 2 * int64(n), BufferItems: 64, IgnoreInternalCost: true})
		if err != nil {
			panic(err)
		}
		return func(key, value string) {
			cache.Set(key, value, 1)
			if kept++; kept%1024 == 0 {
				cache.Wait() // else it drops some
			}
		}, func() int { return kept }, cache.Close
	})
	return []row{
		{"a value of 30 B, heap above bare ristretto's", fmt.Sprintf("%.0f B (%.0f to %.0f B)", nearEach-bareEach, nearEach, bareEach), "≤ 130 B", nearEach-bareEach <= 130},
		atMost(fmt.Sprintf("%d of them, GC cycle against ristretto", n), ratio(nearCycle, bareCycle), 2, fmt.Sprintf(" (%v to %v)", nearCycle.Round(time.Millisecond), bareCycle.Round(time.Millisecond))),
	}, nil
}
