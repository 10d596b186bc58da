package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// manyCaches compares a client that has a cache for each of 2,000 tenants with one that has a single cache: by the time that pushes take, and by memory.
func manyCaches(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	const tenants, batch = 2000, 20_000
	data, err := bare(server)
	if err != nil {
		return nil, err
	}
	defer data.Close()
	single, err := openCaches(ctx, server, "single:", 1)
	if err != nil {
		return nil, err
	}
	defer single.Close(ctx)
	many, err := openCaches(ctx, server, "tenant:", 0)
	if err != nil {
		return nil, err
	}
	defer many.Close(ctx)
	before, booked := heap(), many.Stats().Local.Bytes
	if err := addCaches(many, "tenant:", tenants); err != nil {
		return nil, err
	}
	grown, booked := heap()-before, many.Stats().Local.Bytes-booked

	// The fence returns when all pushes of the script have been applied.
	forget := func(client *nearcache.Client, prefix string) (time.Duration, error) {
		began := time.Now()
		if err := writeScript.Exec(ctx, data, []string{prefix}, []string{prefix, "0", strconv.Itoa(batch)}).Error(); err != nil {
			return 0, err
		}
		err := client.Fence(ctx)
		return time.Since(began), err
	}
	var alone, among []time.Duration
	for range rounds {
		one, err := forget(single, "single:0:")
		if err != nil {
			return nil, err
		}
		other, err := forget(many, "tenant:1234:")
		if err != nil {
			return nil, err
		}
		alone, among = append(alone, one), append(among, other)
	}
	one, other := percentile(alone, 0.5), percentile(among, 0.5)
	return []row{
		atMost("a push with 2,000 caches against one", ratio(other, one), 2, fmt.Sprintf(" (%v to %v a key, with its write)", other/batch, one/batch)),
		{"memory of 2,000 empty caches", fmt.Sprintf("%.1f MB; MaxBytes counts them as %.1f MB", float64(grown)/1e6, float64(booked)/1e6), "< 8 MB", grown < 8_000_000},
	}, nil
}

func openCaches(ctx context.Context, server *redistest.Server, prefix string, n int) (*nearcache.Client, error) {
	client, err := nearcache.Open(ctx, nearcache.Options{Redis: rueidis.ClientOption{InitAddress: []string{server.Addr()}}, Prefixes: []string{prefix}})
	if err != nil {
		return nil, err
	}
	return client, addCaches(client, prefix, n)
}

func addCaches(client *nearcache.Client, prefix string, n int) error {
	for i := range n {
		name := fmt.Sprint(prefix, i, ":")
		if _, err := nearcache.New(client, nearcache.Config[string]{Name: name, Prefix: name, TTL: nearcache.DefaultTTL, Codec: nearcache.String()}); err != nil {
			return err
		}
	}
	return nil
}
