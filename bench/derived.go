package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// hotKeys is how many keys a hit chooses from. It is a power of two, so that choosing costs next to nothing.
const hotKeys = 1024

// derivedHits compares hits of derived values with plain hits, and plain hits while a Compute runs with those while none does.
//
// A derived hit also checks its input set, which is another cache line. It never visits the inputs.
// While a Compute runs, every hit searches its context, because only that tells whether the hit is an input.
func derivedHits(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	client, cache, ids, err := openHot(ctx, server)
	if err != nil {
		return nil, err
	}
	defer client.Close(ctx)
	one, err := warmPages(ctx, client, cache, ids, 1)
	if err != nil {
		return nil, err
	}
	hundred, err := warmPages(ctx, client, cache, ids, 100)
	if err != nil {
		return nil, err
	}
	whileComputing, err := blockedCompute(ctx, client)
	if err != nil {
		return nil, err
	}
	type level int
	for i := range level(5) { // as deep as the context of a request
		ctx = context.WithValue(ctx, i, i)
	}
	pages := func(pages *derived.Cache[string, *product]) func(_, count int) {
		return func(_, count int) {
			for i := range count {
				if p, err := pages.Get(ctx, ids[i&(hotKeys-1)]); err != nil || p.Name == "" {
					panic(err)
				}
			}
		}
	}
	plain := plainHits(ctx, cache, ids)
	contenders := []contender{
		{"plain", plain},
		{"computing", func(_, count int) { whileComputing(func() { plain(0, count) }) }},
		{"one", pages(one)},
		{"hundred", pages(hundred)},
	}
	computations := func() uint64 { return one.Stats().Computations + hundred.Stats().Computations }
	before := computations()
	times := race(contenders, 1, rounds)
	if n := computations() - before; n > 0 {
		return nil, fmt.Errorf("%d reads of derived values were not hits", n)
	}
	objects := allocations(contenders[3])
	return []row{
		{what: "a plain hit", figure: thousandths(times["plain"])},
		{what: "a derived hit with 1 input", figure: thousandths(times["one"])},
		atMost("plain hit while a Compute runs, against a plain hit", ratio(times["computing"], times["plain"]), 1.05, raced(times["computing"], times["plain"])),
		atMost("derived hit with 1 input, against a plain hit", ratio(times["one"], times["plain"]), 1.2, raced(times["one"], times["plain"])),
		requiredAtMost(ratio(times["one"], times["plain"]), 2),
		atMost("derived hit with 100 inputs, against a plain hit", ratio(times["hundred"], times["plain"]), 1.2, raced(times["hundred"], times["plain"])),
		requiredAtMost(ratio(times["hundred"], times["plain"]), 2),
		{"allocations of a derived hit", fmt.Sprintf("%.2f", objects), "0", objects < 0.01},
	}, nil
}

// openHot returns a cache whose L1 holds hotKeys products, and their ids.
func openHot(ctx context.Context, server *redistest.Server) (*nearcache.Client, *nearcache.Cache[*product], []string, error) {
	data, err := bare(server)
	if err != nil {
		return nil, nil, nil, err
	}
	defer data.Close()
	if _, err := seed(ctx, data, hotKeys); err != nil {
		return nil, nil, nil, err
	}
	client, cache, err := open(ctx, server, 256<<20, nearcache.Config[*product]{ShareValues: true})
	if err != nil {
		return nil, nil, nil, err
	}
	if err := warm(ctx, client, cache, hotKeys); err != nil {
		return nil, nil, nil, errors.Join(err, client.Close(ctx))
	}
	return client, cache, idsFrom(0), nil
}

// idsFrom returns hotKeys successive ids.
func idsFrom(first int) []string {
	ids := make([]string, hotKeys)
	for i := range ids {
		ids[i] = id(first + i)
	}
	return ids
}

func plainHits(ctx context.Context, cache *nearcache.Cache[*product], ids []string) func(_, count int) {
	return func(_, count int) {
		for i := range count {
			if p, err := cache.Get(ctx, ids[i&(hotKeys-1)]); err != nil || p.Name == "" {
				panic(err)
			}
		}
	}
}

// warmPages returns a derived cache that holds a value for each id. Each value has the given number of products as its inputs.
func warmPages(ctx context.Context, client *nearcache.Client, cache *nearcache.Cache[*product], ids []string, inputs int) (*derived.Cache[string, *product], error) {
	pages, err := derived.New(client, derived.Config[string, *product]{
		Name: fmt.Sprint("pages of ", inputs),
		Compute: func(ctx context.Context, id string) (*product, error) {
			p, err := cache.Get(ctx, id)
			for i := 1; i < inputs && err == nil; i++ {
				_, err = cache.Get(ctx, ids[(p.ID+i)%hotKeys])
			}
			return p, err
		},
	})
	if err != nil {
		return nil, err
	}
	for _, id := range ids {
		if _, err := pages.Get(ctx, id); err != nil {
			return nil, err
		}
		if explained := pages.Explain(id); !explained.Kept || len(explained.Inputs) != inputs {
			return nil, fmt.Errorf("L1 does not hold a value with %d inputs: %v", inputs, explained)
		}
	}
	return pages, nil
}

// blockedCompute returns a function that calls do while a Compute of the client is blocked.
func blockedCompute(ctx context.Context, client *nearcache.Client) (func(do func()), error) {
	started, release := make(chan struct{}), make(chan struct{})
	errReleased := errors.New("released") // an error is not kept, so each read computes
	blocked, err := derived.New(client, derived.Config[string, int]{
		Name: "blocked", Timeout: time.Hour,
		Compute: func(context.Context, string) (int, error) {
			started <- struct{}{}
			<-release
			return 0, errReleased
		},
	})
	return func(do func()) {
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			if _, err := blocked.Get(ctx, "key"); !errors.Is(err, errReleased) {
				panic(err)
			}
		}()
		<-started
		do()
		release <- struct{}{}
		<-ended
	}, err
}
