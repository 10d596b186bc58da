package derived_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// openShop starts a Redis server, and opens a client with a cache of prices in cents.
func openShop(ctx context.Context) (_ *nearcache.Client, _ *nearcache.Cache[int], stop func()) {
	server, err := redistest.Run(ctx, redistest.Config{})
	must(err)
	client, err := nearcache.Open(ctx, nearcache.Options{Redis: server.ClientOption(), Prefixes: []string{"price:"}, RemoteTimeout: 30 * time.Second})
	must(err)
	prices, err := nearcache.New(client, nearcache.Config[int]{Name: "prices", Prefix: "price:"})
	must(err)
	must(prices.SetMany(ctx, map[string]int{"tea": 300, "cake": 450}))
	must(client.Fence(ctx))
	return client, prices, func() {
		_ = client.Close(ctx)
		_ = server.Close()
	}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func Example() {
	ctx := context.Background()
	client, prices, stop := openShop(ctx)
	defer stop()

	menus := map[string][]string{"afternoon": {"tea", "cake"}}
	totals, err := derived.New(client, derived.Config[string, int]{
		Name: "totals", Timeout: time.Minute,
		Compute: func(ctx context.Context, menu string) (total int, err error) {
			items, err := prices.GetMany(ctx, menus[menu]) // each price is an input
			for _, price := range items {
				total += price
			}
			return total, err
		},
	})
	must(err)

	fmt.Println(totals.Get(ctx, "afternoon"))
	must(prices.Set(ctx, "tea", 350)) // on any node, or with any program
	fmt.Println(totals.Get(ctx, "afternoon"))
	// Output:
	// 750 <nil>
	// 800 <nil>
}

func ExampleCache_Explain() {
	ctx := context.Background()
	client, prices, stop := openShop(ctx)
	defer stop()

	type order struct {
		Item  string
		Count int
	}
	totals, err := derived.New(client, derived.Config[order, int]{
		Name: "totals", Timeout: time.Minute,
		Compute: func(ctx context.Context, o order) (int, error) {
			price, err := prices.Get(ctx, o.Item)
			return o.Count * price, err
		},
	})
	must(err)

	fmt.Println(totals.Get(ctx, order{"tea", 2}))
	must(prices.Delete(ctx, "tea"))
	fmt.Println(totals.Explain(order{"tea", 2}))
	// Output:
	// 600 <nil>
	// not kept: the input "price:tea" has changed
	// last invalidated by "price:tea"
	// inputs: ["price:tea"]
}
