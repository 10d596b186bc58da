// Command postgres shows caches that follow a PostgreSQL database. Any program may commit a change, and may even crash
// afterwards. Every node reads the new value some milliseconds later.
//
//	DATABASE_URL=postgres://postgres@127.0.0.1:5432/postgres go run ./postgres
//
// The program creates a scratch database on that server and drops it at the end, so the user needs CREATEDB.
// It connects to REDIS_ADDR (host:port or a URL), or to a Redis on 127.0.0.1:6379.
//
// Two nodes cache two tables. One line of SQL in schema.go watches the first table, and the second is for comparison.
// node.go and schema.go are what a service would have. The exit code is 0 only if both nodes have seen every change.
package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
)

func main() {
	crashIfAsked()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, cmp.Or(os.Getenv("REDIS_ADDR"), "127.0.0.1:6379"), os.Getenv("DATABASE_URL"), os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "postgres:", err)
		os.Exit(1)
	}
}

// redisURL accepts "host:port" in place of a URL.
func redisURL(address string) string {
	if strings.Contains(address, "://") {
		return address
	}
	return "redis://" + address
}
