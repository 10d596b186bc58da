// Command migrate-go-redis runs a shop that calls go-redis, adds one line, and prints what the line brought. The shop is in shop.go; the line is in this file.
//
//	go run .                            starts a redis-server of its own
//	REDIS_ADDR=localhost:6379 go run .  uses one that runs, under a key prefix of its own
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/examples/internal/demoserver"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Getenv("REDIS_ADDR"), os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "migrate-go-redis:", err)
		os.Exit(1)
	}
}

// longest ends the program if something hangs.
const longest = 5 * time.Minute

const (
	items = 200
	reads = 20_000
)

func run(ctx context.Context, address string, out io.Writer) (err error) {
	ctx, cancel := context.WithTimeout(ctx, longest)
	defer cancel()
	server, err := demoserver.Open(ctx, address)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Close()) }()

	option := server.Option
	options := &redis.Options{
		Addr: option.InitAddress[0], Username: option.Username, Password: option.Password, DB: option.SelectDB, TLSConfig: option.TLSConfig,
	}
	rdb := redis.NewClient(options)
	defer func() { err = errors.Join(err, rdb.Close()) }()
	other := redis.NewClient(options) // another program's
	defer func() { err = errors.Join(err, clean(context.WithoutCancel(ctx), other), other.Close()) }()

	s := shop{rdb}
	for i := range items {
		if err := s.setPrice(ctx, name(i), 100+i); err != nil {
			return err
		}
	}
	fmt.Fprintf(out, "one shop, %d prices, %d reads one after the other, Redis at %v\n", items, reads, server)
	before, err := try(ctx, s, other)
	if err != nil {
		return err
	}

	near, err := goredis.Attach(ctx, rdb, prefix) // the line
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, near.Close(context.WithoutCancel(ctx))) }()

	after, err := try(ctx, s, other)
	if err != nil {
		return err
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "\tbefore the line\tafter")
	fmt.Fprintf(w, "a read, median\t%v\t%v\n", measure.Round(before.times.Median()), measure.Round(after.times.Median()))
	fmt.Fprintf(w, "a read, 99th percentile\t%v\t%v\n", measure.Round(before.times.Quantile(0.99)), measure.Round(after.times.Quantile(0.99)))
	fmt.Fprintf(w, "GET commands that Redis carried out\t%d\t%d\n", before.sent, after.sent)
	if err := w.Flush(); err != nil {
		return err
	}

	seen, err := heard(ctx, shop{other}, s)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "a price that another program wrote was read by the shop %v later\n", measure.Round(seen))
	return nil
}

func name(i int) string { return fmt.Sprint("item-", i) }

// seen is what was measured of the shop.
type seen struct {
	times measure.Samples
	sent  int
}

// try reads all prices again and again. Other programs' GETs on a shared server are counted with its own.
func try(ctx context.Context, s shop, admin *redis.Client) (result seen, err error) {
	before, err := gets(ctx, admin)
	if err != nil {
		return result, err
	}
	for i := range reads {
		began := time.Now()
		cents, err := s.price(ctx, name(i%items))
		result.times = append(result.times, time.Since(began))
		if err != nil {
			return result, err
		}
		if cents != 100+i%items {
			return result, fmt.Errorf("%s costs %d", name(i%items), cents)
		}
	}
	after, err := gets(ctx, admin)
	result.sent = after - before
	return result, err
}

// gets returns how many GETs the server has carried out.
func gets(ctx context.Context, admin *redis.Client) (n int, err error) {
	info, err := admin.Info(ctx, "commandstats").Result()
	if err != nil {
		return 0, err
	}
	if _, rest, ok := strings.Cut(info, "cmdstat_get:calls="); ok {
		_, err = fmt.Sscanf(rest, "%d", &n)
	}
	return n, err
}

// heard writes with one shop and reads with the other until it sees the write.
func heard(ctx context.Context, writer, reader shop) (time.Duration, error) {
	began := time.Now()
	if err := writer.setPrice(ctx, name(0), 1); err != nil {
		return 0, err
	}
	for {
		cents, err := reader.price(ctx, name(0))
		if err != nil || cents == 1 {
			return time.Since(began), err
		}
	}
}

func clean(ctx context.Context, client *redis.Client) error {
	keys := make([]string, items)
	for i := range keys {
		keys[i] = prefix + name(i)
	}
	return client.Del(ctx, keys...).Err()
}
