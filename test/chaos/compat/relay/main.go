// Command relay is one node of the check in test/chaos/relays. It runs a relay until its input ends, and answers each
// line of input with its state in JSON.
//
//	relay DATABASE SERVER=LINK…
//
// DATABASE is the URL of PostgreSQL. The node reaches each server of a Redis cluster through that server's link.
// The command is also compiled against the last release, so it may use only the API of that release.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"runtime"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/source"
	"github.com/go-nearcache/nearcache/source/postgres"
)

func main() {
	if err := run(context.Background(), os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, "relay:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, database string, links []string) error {
	pool, err := pgxpool.New(ctx, database)
	if err != nil {
		return err
	}
	defer pool.Close()
	if err := postgres.Install(ctx, pool, ""); err != nil {
		return err
	}
	logger := slog.New(slog.DiscardHandler)
	client, err := nearcache.Open(ctx, nearcache.Options{
		Redis: through(links), Prefixes: []string{"user:", "page:", "product:", "listing:"}, Logger: logger,
	})
	if err != nil {
		return err
	}
	outbox, err := postgres.Open(pool, postgres.Options{})
	if err != nil {
		return err
	}
	relay, err := source.Start(outbox, client, source.Options{Logger: logger})
	if err != nil {
		return err
	}
	for input := bufio.NewScanner(os.Stdin); err == nil && input.Scan(); {
		err = report(relay, client)
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return errors.Join(err, relay.Close(ctx), outbox.Close(ctx), client.Close(ctx))
}

// through returns the options of a client that dials the links in place of their servers.
func through(links []string) (option rueidis.ClientOption) {
	linkOf := map[string]string{}
	for _, pair := range links {
		server, link, _ := strings.Cut(pair, "=")
		linkOf[server] = link
		option.InitAddress = append(option.InitAddress, server)
	}
	option.DialCtxFn = func(ctx context.Context, server string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
		return dialer.DialContext(ctx, "tcp", linkOf[server])
	}
	return option
}

func report(relay *source.Relay, client *nearcache.Client) error {
	runtime.GC()
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	stats := relay.Stats()
	return json.NewEncoder(os.Stdout).Encode(map[string]any{
		"Delivered": stats.Delivered, "Failures": stats.Failures, "Reason": client.Health().Reason, "Heap": memory.HeapAlloc,
	})
}
