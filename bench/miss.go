package main

import (
	"context"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/measure"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// misses compares a read that Redis serves with the two commands that it sends. Every key is read once by a node that starts cold.
// A miss adds request coalescing and the allocation of the entry.
func misses(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	const n = 1 << 17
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
	pipeline := func(i int) {
		for _, result := range data.DoMulti(ctx, data.B().Get().Key(keys[i]).Build(), data.B().Pttl().Key(keys[i]).Build()) {
			if err := result.Error(); err != nil {
				panic(err)
			}
		}
	}
	// cold calls do with what reads an item through a node that holds none.
	cold := func(do func(get func(i int))) error {
		client, cache, err := open(ctx, server, 256<<20, nearcache.Config[string]{Codec: nearcache.String()})
		if err != nil {
			return err
		}
		do(func(i int) {
			if _, err := cache.Get(ctx, ids[i]); err != nil {
				panic(err)
			}
		})
		if stats := client.Stats().Caches["products"]; stats.LocalHits > 0 {
			return fmt.Errorf("%d of the reads were hits", stats.LocalHits)
		}
		return client.Close(ctx)
	}

	var serial [][]time.Duration
	if err := cold(func(get func(int)) { serial = samples(min(n, rounds*1000), pipeline, get) }); err != nil {
		return nil, err
	}

	// parallel returns how many items a second 64 goroutines read.
	parallel := func(read func(int)) float64 {
		var next atomic.Int64
		took := together(contender{run: func(int, int) {
			for i := next.Add(1) - 1; i < n; i = next.Add(1) - 1 {
				read(int(i))
			}
		}}, 64, 0)
		return n / took.Seconds()
	}
	var bareRates, nearRates []float64
	for range max(3, rounds/3) {
		bareRates = append(bareRates, parallel(pipeline))
		if err := cold(func(get func(int)) { nearRates = append(nearRates, parallel(get)) }); err != nil {
			return nil, err
		}
	}
	bareRate, nearRate := median(bareRates), median(nearRates)
	near, pipe := percentile(serial[1], 0.5), percentile(serial[0], 0.5)
	return []row{
		atMost("miss, p50 against a bare GET and PTTL", ratio(near, pipe), 1.1, timed(near, pipe)),
		atLeast("64 goroutines, throughput against the same", nearRate/bareRate, 0.9, fmt.Sprintf(" (%.0f to %.0f a second)", nearRate, bareRate)),
	}, nil
}

// getMany compares a read of 100 items, 10 of which are missing, with an MGET of those 10.
// The lookups and the result map alone give a floor near the target, or above it.
func getMany(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	const n, hot, cold = 1 << 16, 90, 10
	data, err := bare(server)
	if err != nil {
		return nil, err
	}
	defer data.Close()
	keys, err := seed(ctx, data, hot+n)
	if err != nil {
		return nil, err
	}
	ids := make([]string, hot+n)
	for i := range ids {
		ids[i] = id(i)
	}
	client, cache, err := open(ctx, server, 4<<20, nearcache.Config[string]{Codec: nearcache.String()})
	if err != nil {
		return nil, err
	}
	defer client.Close(ctx)
	for range 20 {
		if err := warm(ctx, client, cache, hot); err != nil {
			return nil, err
		}
	}

	coldOnes := func(i int) (from int) { return hot + i*cold%(n-cold) }
	mget := func(i int) {
		from := coldOnes(i)
		values, err := data.Do(ctx, data.B().Mget().Key(keys[from:from+cold]...).Build()).AsStrSlice()
		if err != nil || len(values) != cold {
			panic(err)
		}
	}
	batch := make([]string, hot+cold)
	copy(batch, ids[:hot])
	many := func(i int) {
		from := coldOnes(i)
		copy(batch[hot:], ids[from:from+cold])
		items, err := cache.GetMany(ctx, batch)
		if err != nil || len(items) != len(batch) {
			panic(fmt.Sprint(len(items), err))
		}
	}
	least := func(i int) {
		mget(i)
		if items, err := cache.GetMany(ctx, ids[:hot]); err != nil || len(items) != hot {
			panic(fmt.Sprint(len(items), err))
		}
	}
	// What a GetMany has returned is stored afterwards, with a round trip of its own. Neither contender is timed meanwhile.
	stored := func(int) {
		for began := time.Now(); ; runtime.Gosched() {
			stats := client.Stats()
			fills := stats.Local.Fills
			if fills.Accepted+fills.Invalidated+fills.Epoch+fills.Capacity >= stats.Caches["products"].LocalMisses {
				return
			}
			if time.Since(began) > 10*time.Second {
				panic(fmt.Sprintf("L1 does not get what was read: %+v", fills))
			}
		}
	}
	times := samples(rounds*500, stored, mget, stored, many, stored, least)
	plain, near, floorTime := percentile(times[1], 0.5), percentile(times[3], 0.5), percentile(times[5], 0.5)
	after := client.Stats().Caches["products"]
	missed := float64(after.LocalMisses) / float64(rounds*500)
	return []row{
		atMost("GetMany of 100 with 10 missing, p50 against an MGET of the 10", ratio(near, plain), 1.2,
			fmt.Sprintf(" (%v to %v; %.1f missed)", measure.Round(near), measure.Round(plain), missed)),
		floor(ratio(floorTime, plain), "the MGET, the look-up of the 90 others, and the map"),
	}, nil
}
