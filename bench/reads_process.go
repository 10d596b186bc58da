package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// readsVariable is the environment variable that makes this program call serveReads.
const readsVariable = "NEARCACHE_BENCH_READS"

// serveTurns is the main function of a process that takes turns with another build. scripts/bench-against copies this
// file into older commits, with the other files that it names. They may use only what those commits have.
func serveTurns(ctx context.Context) error {
	if library := os.Getenv(shopVariable); library != "" {
		return serveShop(ctx, library)
	}
	if os.Getenv(readsVariable) != "" {
		return serveReads(ctx)
	}
	if os.Getenv(callsVariable) != "" {
		return serveCalls(ctx)
	}
	return serveWrites(ctx)
}

// A flatProduct is a product without references.
type flatProduct struct {
	ID          int     `json:"id"`
	Name        string  `json:"name"`
	Description string  `json:"description"`
	Price       float64 `json:"price"`
}

// warmCache returns a cache whose items are all in L1, and have one value. It has Config.ShareValues if shares is true
// and the commit has that field.
func warmCache[V any](ctx context.Context, client *nearcache.Client, value V, ids []string, shares bool) (*nearcache.Cache[V], error) {
	name := fmt.Sprintf("%T", value)
	config := nearcache.Config[V]{
		Name: name, Prefix: prefix + fmt.Sprint(shares, ":"),
		Load: func(context.Context, string) (V, error) { return value, nil },
	}
	if field := reflect.ValueOf(&config).Elem().FieldByName("ShareValues"); field.IsValid() {
		field.SetBool(shares)
	}
	cache, err := nearcache.New(client, config)
	if err != nil {
		return nil, err
	}
	readAll := contender{name, func(int, int) { _, _ = cache.GetMany(ctx, ids) }} // a failed read is no hit
	return cache, awaitHits(client, readAll, len(ids), 1, name)
}

// serveReads runs turns of single calls. It gets a name from readSuites, and replies with the nanoseconds of one call.
func serveReads(ctx context.Context) error {
	const hot, cold = 1024, 1 << 17
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return err
	}
	defer server.Close()
	data, err := bare(server)
	if err != nil {
		return err
	}
	defer data.Close()
	if _, err := seed(ctx, data, hot+cold); err != nil {
		return err
	}
	// With a loader, the node also remembers each deletion for a failover.
	load := func(context.Context, string) (string, error) { return "a loaded value", nil }
	// The other caches lie under this cache's prefix, which causes a warning.
	onlyErrors := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	options := nearcache.Options{MaxBytes: 256 << 20, Logger: onlyErrors}
	client, cache, err := openWith(ctx, server, options, nearcache.Config[string]{Codec: nearcache.String(), Load: load})
	if err != nil {
		return err
	}
	defer client.Close(ctx)
	if err := warm(ctx, client, cache, hot); err != nil {
		return err
	}
	ids := make([]string, hot+cold)
	for i := range ids {
		ids[i] = id(i)
	}
	unread := ids[hot:]
	takeUnread := func(n int) (taken []string) {
		taken, unread = unread[:n], unread[n:]
		return taken
	}
	batch := append([]string(nil), ids[:100]...)
	tagged, err := warmTagged(ctx, client, ids[:hot])
	if err != nil {
		return err
	}

	flat, flatErr := warmCache(ctx, client, flatProduct{Name: "a thing of use"}, ids[:hot], false)
	shared, sharedErr := warmCache(ctx, client, new(sampleProduct(0)), ids[:hot], true)
	if err := errors.Join(flatErr, sharedErr); err != nil {
		return err
	}

	getInTime := func(key string) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := cache.Get(ctx, key)
		return err
	}

	return serveRounds(func(suite string) (nanoseconds float64, err error) {
		calls, began := 0, time.Now()
		switch suite {
		case "hit":
			for ; calls < 30_000 && err == nil; calls++ {
				_, err = cache.Get(ctx, ids[calls%hot])
			}
		case "flat hit":
			for ; calls < 30_000 && err == nil; calls++ {
				_, err = flat.Get(ctx, ids[calls%hot])
			}
		case "shared hit":
			for ; calls < 30_000 && err == nil; calls++ {
				_, err = shared.Get(ctx, ids[calls%hot])
			}
		case "tagged hit":
			for ; calls < 15_000 && err == nil; calls++ {
				_, err = tagged.Get(ctx, ids[calls%hot])
			}
		case "getmany":
			for ; calls < 30 && err == nil; calls++ {
				copy(batch[90:], takeUnread(10))
				_, err = cache.GetMany(ctx, batch)
			}
		case "miss":
			for ; calls < 100 && err == nil; calls++ {
				_, err = cache.Get(ctx, takeUnread(1)[0])
			}
		case "miss with a deadline":
			for ; calls < 100 && err == nil; calls++ {
				err = getInTime(takeUnread(1)[0])
			}
		case "cold load":
			for ; calls < 30 && err == nil; calls++ {
				err = getInTime(takeUnread(1)[0] + "cold")
			}
		case "delete":
			for ; calls < 100 && err == nil; calls++ {
				err = cache.Delete(ctx, takeUnread(1)[0])
			}
		default:
			return 0, fmt.Errorf("there is no suite %q", suite)
		}
		return float64(time.Since(began)) / float64(calls), err
	})
}
