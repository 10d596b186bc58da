package mirror_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/mirror"
)

// connect opens a client with default settings, on the server in REDIS_ADDR or a local Redis.
// The prefix is new in each run, so the example starts without keys and touches none of yours.
func connect(ctx context.Context) (client *nearcache.Client, prefix string) {
	redis := rueidis.ClientOption{InitAddress: []string{cmp.Or(os.Getenv("REDIS_ADDR"), "127.0.0.1:6379")}}
	prefix = "example:" + rand.Text() + ":"
	return must(nearcache.Open(ctx, nearcache.Options{Redis: redis})), prefix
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
	client, prefix := connect(ctx)
	defer client.Close(ctx)

	revoked := must(mirror.New(ctx, client, mirror.Config[string]{Name: "revoked", Prefix: prefix}))
	writer := must(nearcache.New(client, nearcache.Config[string]{Name: "revoked", Prefix: prefix, TTL: time.Hour}))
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
	client, prefix := connect(ctx)
	defer client.Close(ctx)

	writer := must(nearcache.New(client, nearcache.Config[string]{
		Name: "flags", Prefix: prefix, TTL: nearcache.NoExpiry,
	}))
	check(writer.Set(ctx, "dark-mode", "on"))

	// Flags should outlast an outage, so reads get the last state for up to an hour.
	flags := must(mirror.New(ctx, client, mirror.Config[string]{Name: "flags", Prefix: prefix, StaleLimit: time.Hour}))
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
	// dark-mode is on
	// dark-mode is deleted
}
