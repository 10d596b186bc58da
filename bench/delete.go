package main

import (
	"context"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// deletions compares the deletion of an item with the DEL that it sends, for callers whose context cannot end and for others, who may leave before the
// deletion has ended. Each key is there, and is deleted once.
func deletions(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	data, err := bare(server)
	if err != nil {
		return nil, err
	}
	defer data.Close()
	n := rounds * 500
	keys, err := seed(ctx, data, 3*n)
	if err != nil {
		return nil, err
	}
	ids := make([]string, 3*n)
	for i := range ids {
		ids[i] = id(i)
	}
	// With a loader, the node also remembers each deletion for a failover.
	load := func(context.Context, string) (string, error) { return "", nearcache.ErrNotFound }
	client, cache, err := open(ctx, server, 0, nearcache.Config[string]{Codec: nearcache.String(), Load: load})
	if err != nil {
		return nil, err
	}
	defer client.Close(ctx)
	remove := func(ctx context.Context, key string) {
		if err := cache.Delete(ctx, key); err != nil {
			panic(err)
		}
	}
	endless, ending := context.WithoutCancel(ctx), ctx
	times := samples(n, func(i int) {
		if err := data.Do(endless, data.B().Del().Key(keys[i]).Build()).Error(); err != nil {
			panic(err)
		}
	}, func(i int) { remove(endless, ids[n+i]) }, func(i int) { remove(ending, ids[2*n+i]) })
	del, near, apart := percentile(times[0], 0.5), percentile(times[1], 0.5), percentile(times[2], 0.5)
	return []row{
		atMost("Delete, p50 against a bare DEL", ratio(near, del), 1.1, timed(near, del)),
		atMost("the same, with a context that can end", ratio(apart, del), 1.1, timed(apart, del)),
	}, nil
}
