package mirror_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/mirror"
)

// connect starts a server for an example. Your program would call nearcache.Open with the address of its own.
func connect(ctx context.Context, prefix string) (client *nearcache.Client, stop func()) {
	server := must(redistest.Run(ctx, redistest.Config{}))
	client = must(nearcache.Open(ctx, nearcache.Options{Redis: server.ClientOption(), Prefixes: []string{prefix}, RemoteTimeout: 30 * time.Second}))
	return client, func() { check(errors.Join(client.Close(ctx), server.Close())) }
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// A revocation list lets a token pass only if it is certainly not there.
func Example() {
	ctx := context.Background()
	client, stop := connect(ctx, "revoked:")
	defer stop()

	revoked := must(mirror.New(ctx, client, mirror.Config[string]{Name: "revoked", Prefix: "revoked:"}))
	writer := must(nearcache.New(client, nearcache.Config[string]{Name: "revoked", Prefix: "revoked:", TTL: time.Hour}))
	check(writer.Set(ctx, "token-1", "stolen"))

	for _, token := range []string{"token-1", "token-2"} {
		switch reason, err := revoked.Get(ctx, token); {
		case errors.Is(err, nearcache.ErrNotFound):
			fmt.Println(token, "passes")
		case err != nil:
			fmt.Println(token, "cannot be checked:", err)
		default:
			fmt.Println(token, "is revoked:", reason)
		}
	}
	for item, err := range revoked.All(ctx) {
		fmt.Println(item.Key, item.Value, err)
	}
	// Output:
	// token-1 is revoked: stolen
	// token-2 passes
	// token-1 stolen <nil>
}

func ExampleMirror_Watch() {
	ctx := context.Background()
	client, stop := connect(ctx, "flag:")
	defer stop()

	writer := must(nearcache.New(client, nearcache.Config[bool]{Name: "flags", Prefix: "flag:"}))
	check(writer.Set(ctx, "dark-mode", true))

	// Flags should outlast an outage, so reads get the last state for up to an hour.
	flags := must(mirror.New(ctx, client, mirror.Config[bool]{Name: "flags", Prefix: "flag:", StaleLimit: time.Hour}))
	for item, err := range flags.Watch(ctx) {
		check(err)
		if item.Deleted {
			fmt.Println(item.Key, "is deleted")
			break
		}
		fmt.Println(item.Key, "is", item.Value)
		check(writer.Delete(ctx, item.Key))
	}
	// Output:
	// dark-mode is true
	// dark-mode is deleted
}
