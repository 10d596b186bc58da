package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

const (
	lossItems   = 50_000
	lossReaders = 4
	lossRate    = 20_000 // reads a second, of all readers together
	lossWindow  = 100 * time.Millisecond
	lossWindows = 15
	lossBefore  = 3 * time.Second // so that L1 knows what is read most
	leastShare  = 0.95
)

// losses shows what a lost link costs a warm node: the share of reads that L1 answers in each 100 ms from then on. A
// second node serves on within its bound. To compare, a node forgets everything.
func losses(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	data, err := bare(server)
	if err != nil {
		return nil, err
	}
	defer data.Close()
	if _, err := seed(ctx, data, lossItems); err != nil {
		return nil, err
	}
	kill := func() error { return killLinks(ctx, data) }
	client, cache, err := open(ctx, server, 256<<20, nearcache.Config[product]{})
	if err != nil {
		return nil, err
	}
	defer client.Close(ctx)
	forget := func() error { return client.Flush(ctx) }
	var lost, forgotten, lostServing [][]float64
	for range fifth(rounds) {
		err := errors.Join(addShares(ctx, client, cache, kill, &lost), addShares(ctx, client, cache, forget, &forgotten))
		if err != nil {
			return nil, err
		}
	}
	cost := client.Stats().Losses
	if err := client.Close(ctx); err != nil { // else it would refill beside the next one
		return nil, err
	}
	serving, itsCache, err := openWith(ctx, server, nearcache.Options{
		MaxBytes: 256 << 20, OnDisconnect: nearcache.ServeStale, StaleLimit: nearcache.DefaultMaxStaleness, // so no read is staler than otherwise
	}, nearcache.Config[product]{})
	if err != nil {
		return nil, err
	}
	defer serving.Close(ctx)
	for range fifth(rounds) {
		if err := addShares(ctx, serving, itsCache, kill, &lostServing); err != nil {
			return nil, err
		}
	}
	bound := fmt.Sprintf("≥ %.0f %%", 100*leastShare)
	refilled, _ := medians(lost)
	served, leastServed := medians(lostServing)
	everything, _ := medians(forgotten)
	costs := fmt.Sprintf("of %d items %d read again, %d forgotten", cost.Lost, cost.Refilled, cost.Forgotten)
	return []row{
		{"share of reads from L1 in each 100 ms after a lost link", refilled, "", true},
		{"the same with OnDisconnect: ServeStale, up to MaxStaleness", served, bound, leastServed >= leastShare},
		{"the same after everything is forgotten", everything, "", true},
		{"what the losses have cost", costs, "", true},
	}, nil
}

// medians returns the median share of each window over all rounds, in percent, and the least of these.
func medians(rounds [][]float64) (text string, least float64) {
	least = 1
	for window := range lossWindows {
		all := make([]float64, len(rounds))
		for i, shares := range rounds {
			all[i] = shares[window]
		}
		share := median(all)
		least = min(least, share)
		text += fmt.Sprintf("%.0f ", 100*share)
	}
	return text + "%", least
}

// killLinks has the server close the links of all nodes.
func killLinks(ctx context.Context, data rueidis.Client) error {
	clients, err := data.Do(ctx, data.B().ClientList().Build()).ToString()
	if err != nil {
		return err
	}
	killed := 0
	for line := range strings.Lines(clients) {
		fields := strings.Fields(line)
		if slices.ContainsFunc(fields, func(field string) bool { return strings.HasPrefix(field, "flags=") && strings.Contains(field, "B") }) { // it tracks by broadcast
			_, id, _ := strings.Cut(fields[0], "id=")
			if err := data.Do(ctx, data.B().Arbitrary("CLIENT", "KILL", "ID", id).Build()).Error(); err != nil {
				return err
			}
			killed++
		}
	}
	if killed == 0 {
		return errors.New("no link was found")
	}
	return nil
}

// addShares adds what sharesAfter returns for a node that is warm.
func addShares(ctx context.Context, client *nearcache.Client, cache *nearcache.Cache[product], happens func() error, to *[][]float64) error {
	if err := warm(ctx, client, cache, lossItems); err != nil {
		return err
	}
	shares, err := sharesAfter(ctx, client, cache, happens)
	*to = append(*to, shares)
	return err
}

// sharesAfter has something happen to a node under load, and returns the share of reads that L1 answers in each window from then on.
func sharesAfter(ctx context.Context, client *nearcache.Client, cache *nearcache.Cache[product], happens func() error) ([]float64, error) {
	ctx, stop := context.WithCancel(ctx)
	var reads atomic.Uint64
	var reading sync.WaitGroup
	defer reading.Wait()
	defer stop()
	for r := range lossReaders {
		reading.Go(func() {
			// Some items are read much more often than others, as in most services.
			items := rand.NewZipf(rand.New(rand.NewPCG(uint64(r), 1)), 1.1, 1, lossItems-1)
			began := time.Now()
			for n := 0; ctx.Err() == nil; n++ {
				if ahead := time.Duration(n)*lossReaders*time.Second/lossRate - time.Since(began); ahead > time.Millisecond {
					time.Sleep(ahead)
				}
				_, _ = cache.Get(ctx, id(int(items.Uint64()))) // what fails has not come from L1
				reads.Add(1)
			}
		})
	}
	time.Sleep(lossBefore)
	hits := func() uint64 {
		counts := client.Stats().Caches["products"]
		return counts.LocalHits + counts.LocalStale
	}
	shares := make([]float64, lossWindows)
	hitsBefore, readsBefore := hits(), reads.Load()
	if err := happens(); err != nil {
		return nil, err
	}
	tick := time.NewTicker(lossWindow)
	defer tick.Stop()
	for i := range shares {
		<-tick.C
		hitsNow, readsNow := hits(), reads.Load()
		if readsNow == readsBefore {
			return nil, errors.New("nothing was read in 100 ms: the machine is too busy")
		}
		shares[i] = min(float64(hitsNow-hitsBefore)/float64(readsNow-readsBefore), 1)
		hitsBefore, readsBefore = hitsNow, readsNow
	}
	return shares, nil
}
