package broadcast_test

import (
	"context"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
)

// A node reloads a setting when a message announces a change.
func Example() {
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	// This network is in memory. In production, use a transport such as NewRedisPubSub.
	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
	check(err)
	defer bus.Close(ctx) // also closes the reloader

	var database atomic.Int64
	database.Store(100)
	limit, err := broadcast.NewReloader(ctx, bus, broadcast.ReloaderOptions[int64]{
		Topic: "settings",
		Load:  func(context.Context) (int64, error) { return database.Load(), nil },
	})
	check(err)
	fmt.Println("at the start:", limit.Value())

	// Any node commits, and then publishes.
	database.Store(50)
	check(bus.Publish(ctx, broadcast.Message{Topic: "settings"}))
	for limit.Value() == 100 && ctx.Err() == nil { // Publish waits for no reload
		time.Sleep(time.Millisecond)
	}
	fmt.Println("after the change:", limit.Value())
	// Output:
	// at the start: 100
	// after the change: 50
}
