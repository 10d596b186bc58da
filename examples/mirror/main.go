// Command mirror keeps a list of revoked tokens in memory. It checks tokens without the network, lists them, and watches the list change.
//
//	go run ./mirror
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
	"iter"
	"os"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/mirror"
)

func main() {
	if err := run(context.Background(), cmp.Or(os.Getenv("REDIS_ADDR"), "127.0.0.1:6379"), os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "mirror:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, address string, out io.Writer) (err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	server, err := nearcache.ParseURL(redisURL(address))
	if err != nil {
		return err
	}
	prefix := "revoked:" + rand.Text() + ":" // no other program's
	client, err := nearcache.Open(ctx, nearcache.Options{
		Redis:         server.Redis,
		RemoteTimeout: 5 * time.Second, // a demo may share a busy machine with its Redis; the default is 1 s
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close(ctx)) }()

	// A mirror only reads. Any node or program can write its keys.
	writer, err := nearcache.New(client, nearcache.Config[string]{Name: "revocations", Prefix: prefix, TTL: time.Minute})
	if err != nil {
		return err
	}
	if err := writer.Set(ctx, "token-1", "stolen"); err != nil {
		return err
	}
	revoked, err := mirror.New(ctx, client, mirror.Config[string]{Name: "revoked", Prefix: prefix})
	if err != nil {
		return err
	}

	// A service would range over Watch on a goroutine. This program takes one change after each write.
	next, stop := iter.Pull2(revoked.Watch(ctx))
	defer stop()
	for _, write := range []func() error{
		func() error { return nil }, // Watch begins with the keys that exist
		func() error { return writer.Set(ctx, "token-2", "logged out") },
		func() error { return writer.Delete(ctx, "token-1") },
	} {
		if err := write(); err != nil {
			return err
		}
		change, err, _ := next()
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "watch: %s %q, deleted: %v\n", change.Key, change.Value, change.Deleted)
	}

	for _, token := range []string{"token-1", "token-2"} {
		fmt.Fprintf(out, "check: %s %s\n", token, check(ctx, revoked, token))
	}
	for item, err := range revoked.All(ctx) {
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "list: %s %q\n", item.Key, item.Value)
	}
	return nil
}

// check accepts a token only on ErrNotFound. Any other error means that the mirror cannot tell.
func check(ctx context.Context, revoked *mirror.Mirror[string], token string) string {
	switch reason, err := revoked.Get(ctx, token); {
	case errors.Is(err, nearcache.ErrNotFound):
		return "is accepted"
	case err != nil:
		return "is refused for now: " + err.Error()
	default:
		return "is refused: " + reason
	}
}

// redisURL accepts "host:port" in place of a URL.
func redisURL(address string) string {
	if strings.Contains(address, "://") {
		return address
	}
	return "redis://" + address
}
