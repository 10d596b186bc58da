package embedded_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/embedded"
)

func ExampleRedis() {
	ctx := context.Background()
	options := nearcache.Options{Redis: embedded.Redis(embedded.Options{})} // in place of the address of a server
	client, err := nearcache.Open(ctx, options)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	sessions, err := nearcache.New(client, nearcache.Config[string]{
		Name: "sessions", Prefix: "session:", TTL: 24 * time.Hour,
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(sessions.Set(ctx, "42", "Ada"))
	fmt.Println(sessions.Get(ctx, "42"))
	fmt.Println(client.Health().Link.Server)
	// Output:
	// <nil>
	// Ada <nil>
	// embedded
}
