package derived_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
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

// A menu is computed from the names of its dishes. A change of any of those names invalidates the menu.
func Example() {
	ctx := context.Background()
	client, prefix := connect(ctx)
	defer client.Close(ctx)
	dishes := must(nearcache.New(client, nearcache.Config[string]{Name: "dishes", Prefix: prefix, TTL: time.Hour}))
	check(dishes.SetMany(ctx, map[string]string{"drink": "tea", "dessert": "cake"}))

	menus := must(derived.New(client, derived.Config[string, string]{
		Name: "menus",
		Compute: func(ctx context.Context, day string) (string, error) {
			found, err := dishes.GetMany(ctx, []string{"drink", "dessert"}) // each read with ctx is an input
			return fmt.Sprintf("%s: %s and %s", day, found["drink"], found["dessert"]), err
		},
	}))

	fmt.Println(menus.Get(ctx, "Monday"))
	check(dishes.Set(ctx, "drink", "coffee")) // on any node, or with any program
	fmt.Println(menus.Get(ctx, "Monday"))

	// Output:
	// Monday: tea and cake <nil>
	// Monday: coffee and cake <nil>
}

// Explain names the inputs of a value, and the input that has invalidated it.
func ExampleCache_Explain() {
	ctx := context.Background()
	client, prefix := connect(ctx)
	defer client.Close(ctx)
	users := must(nearcache.New(client, nearcache.Config[string]{
		Name: "users", Prefix: prefix + "user:", TTL: time.Hour,
	}))
	check(users.Set(ctx, "42", "Ada"))
	check(client.Fence(ctx))

	greetings := must(derived.New(client, derived.Config[string, string]{
		Name: "greetings",
		Compute: func(ctx context.Context, id string) (string, error) {
			name, err := users.Get(ctx, id)
			return "Hello, " + name, err
		},
	}))

	fmt.Println(greetings.Get(ctx, "42"))
	check(users.Delete(ctx, "42"))
	fmt.Println(strings.ReplaceAll(greetings.Explain("42").String(), prefix, ""))

	// Output:
	// Hello, Ada <nil>
	// not kept: the input "user:42" has changed
	// last invalidated by "user:42"
	// inputs: ["user:42"]
}
