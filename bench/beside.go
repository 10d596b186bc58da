package main

import (
	"context"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// besideMany compares a read that misses while a GetMany of 10,000 cold items is under way with one that is alone.
func besideMany(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	const batches, size, singles = 8, 10_000, 50_000
	data, err := bare(server)
	if err != nil {
		return nil, err
	}
	defer data.Close()
	if _, err := seed(ctx, data, batches*size+singles); err != nil {
		return nil, err
	}
	var alone, beside []time.Duration
	for range max(1, rounds/7) {
		client, cache, err := open(ctx, server, 256<<20, nearcache.Config[string]{Codec: nearcache.String()})
		if err != nil {
			return nil, err
		}
		next := batches * size
		get := func() time.Duration {
			key := id(next)
			next++
			began := time.Now()
			if _, err := cache.Get(ctx, key); err != nil {
				panic(err)
			}
			return time.Since(began)
		}
		for batch := range batches {
			for range singles / batches / 4 {
				alone = append(alone, get())
			}
			keys := make([]string, size)
			for i := range keys {
				keys[i] = id(batch*size + i)
			}
			ended := make(chan error, 1)
			go func() {
				items, err := cache.GetMany(ctx, keys)
				if err == nil && len(items) != size {
					err = fmt.Errorf("GetMany found %d items of %d", len(items), size)
				}
				ended <- err
			}()
			for running := true; running; {
				select {
				case err := <-ended:
					if err != nil {
						return nil, err
					}
					running = false
				default:
					if next < batches*size+singles {
						beside = append(beside, get())
					}
				}
			}
		}
		if err := client.Close(ctx); err != nil {
			return nil, err
		}
	}
	a, b := percentile(alone, 0.5), percentile(beside, 0.5)
	return []row{
		atMost("Get beside a GetMany of 10,000 cold items, p50 against alone", ratio(b, a), 1.5, fmt.Sprintf(" (%v to %v; p99 %v to %v)", b, a, percentile(beside, 0.99), percentile(alone, 0.99))),
	}, nil
}
