package broadcast_test

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast"
)

// must ends an example that cannot go on.
func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// Two nodes, a typed topic.
func ExampleTopic() {
	ctx := context.Background()
	type Price struct {
		Product string
		Cents   int
	}
	network := broadcast.NewNetwork(broadcast.NetworkOptions{}) // a broker in production: see NewRedisPubSub
	shop := must(broadcast.New(broadcast.Options{Transport: network.Transport()}))
	office := must(broadcast.New(broadcast.Options{Transport: network.Transport()}))
	defer shop.Close(ctx)
	defer office.Close(ctx)

	seen := make(chan Price)
	prices := must(broadcast.NewTopic(shop, broadcast.TopicOptions[Price]{Name: "prices"}))
	must(prices.Subscribe(ctx, broadcast.TopicHandler[Price]{
		Value: func(_ context.Context, price Price, _ broadcast.Message) error {
			seen <- price
			return nil
		},
		Gap: func(_ context.Context, gap broadcast.Gap) {
			if gap.MustFlush() {
				fmt.Println("some prices were missed: read them all again")
			}
		},
	}))

	news := must(broadcast.NewTopic(office, broadcast.TopicOptions[Price]{Name: "prices"}))
	if err := news.Publish(ctx, Price{Product: "tea", Cents: 450}); err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%+v\n", <-seen)
	// Output: {Product:tea Cents:450}
}

// One node asks all others, and takes what has come when the time is up.
func ExampleBus_Request() {
	ctx := context.Background()
	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	asking := must(broadcast.New(broadcast.Options{Transport: network.Transport(), Origin: "node-0"}))
	defer asking.Close(ctx)
	// Listening itself, it knows who is there and need not wait for more.
	must(asking.Subscribe(ctx, "entries", broadcast.Handler{
		Message: func(context.Context, broadcast.Message) error { return nil },
	}))
	for i := 1; i <= 3; i++ {
		bus := must(broadcast.New(broadcast.Options{Transport: network.Transport(), Origin: fmt.Sprint("node-", i)}))
		defer bus.Close(ctx)
		must(bus.Subscribe(ctx, "entries", broadcast.Handler{
			Message: func(ctx context.Context, request broadcast.Message) error {
				return bus.Reply(ctx, request, broadcast.Message{Payload: fmt.Append(nil, i*100)})
			},
		}))
	}

	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for len(asking.Presence("entries")) < 4 { // heartbeats tell who is there; a service would just ask
		select {
		case <-ctx.Done():
			log.Fatal(ctx.Err())
		case <-time.After(time.Millisecond):
		}
	}
	replies := must(asking.Request(ctx, broadcast.Message{Topic: "entries", Payload: []byte("how many?")}))
	var lines []string
	for _, m := range replies.Messages {
		lines = append(lines, fmt.Sprintf("%s has %s entries", m.Origin, m.Payload))
	}
	slices.Sort(lines)
	for _, line := range lines {
		fmt.Println(line)
	}
	fmt.Println("missing:", len(replies.Missing))
	// Output:
	// node-1 has 100 entries
	// node-2 has 200 entries
	// node-3 has 300 entries
	// missing: 0
}

// Two nodes exchange a message through the server in REDIS_ADDR, or a local Redis.
func ExampleNewRedisPubSub() {
	ctx := context.Background()
	address := cmp.Or(os.Getenv("REDIS_ADDR"), "127.0.0.1:6379")
	options := broadcast.RedisOptions{Client: rueidis.ClientOption{InitAddress: []string{address}}}
	here := must(broadcast.New(broadcast.Options{Transport: must(broadcast.NewRedisPubSub(options))}))
	there := must(broadcast.New(broadcast.Options{Transport: must(broadcast.NewRedisPubSub(options))}))
	defer here.Close(ctx)
	defer there.Close(ctx)

	arrived := make(chan string)
	must(there.Subscribe(ctx, "example-evictions", broadcast.Handler{
		Message: func(_ context.Context, m broadcast.Message) error {
			arrived <- string(m.Payload)
			return nil
		},
	}))
	if err := here.Publish(ctx, broadcast.Message{Topic: "example-evictions", Payload: []byte("user:42")}); err != nil {
		log.Fatal(err)
	}
	fmt.Println("evict", <-arrived)
	// Output: evict user:42
}
