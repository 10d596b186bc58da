// Command derived caches the total of a cart, which is computed from the cart and its prices. A change of a price invalidates the total,
// although no code says which carts contain the product.
//
//	go run ./derived
//
// It connects to REDIS_ADDR (host:port or a URL), or to a Redis on 127.0.0.1:6379.
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
)

func main() {
	if err := run(context.Background(), cmp.Or(os.Getenv("REDIS_ADDR"), "127.0.0.1:6379"), os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "derived:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, address string, out io.Writer) (err error) {
	server, err := nearcache.ParseURL(redisURL(address))
	if err != nil {
		return err
	}
	prefix := "derived:" + rand.Text() + ":" // no other program's
	client, err := nearcache.Open(ctx, nearcache.Options{
		Redis:         server.Redis,
		RemoteTimeout: 5 * time.Second, // a demo may share a busy machine with its Redis; the default is 1 s
	})
	if err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		err = errors.Join(err, client.Close(ctx))
	}()

	prices, err := nearcache.New(client, nearcache.Config[int]{Name: "prices", Prefix: prefix + "price:", TTL: time.Minute})
	if err != nil {
		return err
	}
	carts, err := nearcache.New(client, nearcache.Config[[]string]{Name: "carts", Prefix: prefix + "cart:", TTL: time.Minute})
	if err != nil {
		return err
	}
	totals, err := derived.New(client, derived.Config[string, int]{
		Name: "totals",
		// Every read that uses ctx is an input of the total.
		Compute: func(ctx context.Context, customer string) (total int, err error) {
			cart, err := carts.Get(ctx, customer)
			if err != nil {
				return 0, err
			}
			found, err := prices.GetMany(ctx, cart)
			for _, price := range found {
				total += price
			}
			return total, err
		},
	})
	if err != nil {
		return err
	}

	for _, step := range []struct {
		what  string
		write func() error
	}{
		{"tea costs 4 and cake 6", func() error {
			return errors.Join(prices.SetMany(ctx, map[string]int{"tea": 4, "cake": 6}), carts.Set(ctx, "ada", []string{"tea", "cake"}))
		}},
		{"coffee costs 5", func() error { return prices.Set(ctx, "coffee", 5) }},
		{"tea costs 3", func() error { return prices.Set(ctx, "tea", 3) }},
	} {
		// Any node or program could write. A total follows within MaxStaleness, and the fence waits for exactly that.
		if err := errors.Join(step.write(), client.Fence(ctx)); err != nil {
			return err
		}
		total, err := totals.Get(ctx, "ada")
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "%s: Ada pays %d (computations: %d)\n", step.what, total, totals.Stats().Computations)
	}
	explained := totals.Explain("ada")
	fmt.Fprintln(out, "inputs:", strings.ReplaceAll(strings.Join(explained.Inputs, " "), prefix, ""))
	fmt.Fprintln(out, "last invalidated by:", strings.TrimPrefix(explained.InvalidatedBy, prefix))
	return nil
}

// redisURL accepts "host:port" in place of a URL.
func redisURL(address string) string {
	if strings.Contains(address, "://") {
		return address
	}
	return "redis://" + address
}
