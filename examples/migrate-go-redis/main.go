// Command migrate-go-redis runs a shop that calls go-redis, adds one line, and prints what the line brought. The shop is in shop.go; the line is in this file.
//
//	go run .
//
// It connects to REDIS_ADDR (host:port or a URL), or to a Redis on 127.0.0.1:6379.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, cmp.Or(os.Getenv("REDIS_ADDR"), "127.0.0.1:6379"), os.Stdout)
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
	server, err := nearcache.ParseURL(redisURL(address))
	if err != nil {
		return err
	}

	option := server.Redis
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
	fmt.Fprintf(out, "one shop, %d prices, %d reads one after the other, Redis at %v\n", items, reads, options.Addr)
	before, err := try(ctx, s, other)
	if err != nil {
		return err
	}

	near, err := goredis.Attach(ctx, rdb, prefix) // the line
	if err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		err = errors.Join(err, near.Close(ctx))
	}()

	after, err := try(ctx, s, other)
	if err != nil {
		return err
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "\tbefore the line\tafter")
	fmt.Fprintf(w, "a read, median\t%v\t%v\n", before.percentile(50), after.percentile(50))
	fmt.Fprintf(w, "a read, 99th percentile\t%v\t%v\n", before.percentile(99), after.percentile(99))
	fmt.Fprintf(w, "GET commands that Redis carried out\t%d\t%d\n", before.sent, after.sent)
	if err := w.Flush(); err != nil {
		return err
	}

	seen, err := heard(ctx, shop{other}, s)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "a price that another program wrote was read by the shop %v later\n", seen.Round(time.Microsecond))
	return nil
}

func name(i int) string { return fmt.Sprint("item-", i) }

// seen is what was measured of the shop.
type seen struct {
	times []time.Duration // sorted
	sent  int
}

func (s seen) percentile(p int) time.Duration { return s.times[len(s.times)*p/100] }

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
	slices.Sort(result.times)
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

// redisURL accepts "host:port" in place of a URL.
func redisURL(address string) string {
	if strings.Contains(address, "://") {
		return address
	}
	return "redis://" + address
}
