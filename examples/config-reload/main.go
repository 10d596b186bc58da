// Command config-reload shows nodes that follow a configuration. A node commits a change, and publishes "reload".
// A node that was cut off learns that it may have missed a message, and reloads too.
//
//	go run ./config-reload                      over Redis Pub/Sub
//	go run ./config-reload -transport streams   or sharded
//
// It connects to REDIS_ADDR (host:port or a URL), or to a Redis on 127.0.0.1:6379.
// Adapt node.go for your service.
// The exit code is 0 if all nodes end with the stored version.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
)

func main() {
	transport := flag.String("transport", "pubsub", "pubsub, sharded or streams")
	flag.Parse()
	if flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Stdout, *transport, cmp.Or(os.Getenv("REDIS_ADDR"), "127.0.0.1:6379"))
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "config-reload:", err)
		os.Exit(1)
	}
}
