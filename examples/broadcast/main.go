// Command broadcast shows caches that messages keep coherent, without any data in Redis. The node that updates a row
// invalidates it on the others. Then the broker lags, and a node with RequireBus still keeps its staleness bound.
//
//	go run ./broadcast -transport gossip     or memory; these need no broker
//	go run ./broadcast -transport pubsub     or sharded or streams, on REDIS_ADDR
//	go run ./broadcast -transport kafka      on KAFKA_BROKERS
//	go run ./broadcast -transport rabbitmq   on AMQP_URL
//	go run ./broadcast -transport nats       or jetstream, on NATS_URL
//
// Without its variable, a transport connects to the broker's usual port on 127.0.0.1.
//
// node.go and transport.go are what each process of a service would have. The exit code is 0 only if every node has
// read every update, and the staleness bound has held.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
)

func main() {
	names := flag.String("transport", "pubsub", "transports, separated by commas, or all: "+strings.Join(transportNames, ", "))
	nodes := flag.Int("nodes", 3, "how many nodes there are, at least 2")
	updates := flag.Int("updates", 100, "how many rows are updated, at least 1")
	flag.Parse()
	if *nodes < 2 || *updates < 1 || flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	chosen := strings.Split(*names, ",")
	if *names == "all" {
		chosen = slices.Clone(transportNames)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	for _, name := range chosen {
		if err := run(ctx, os.Stdout, name, brokerAddress(name), *nodes, *updates); err != nil {
			fmt.Fprintf(os.Stderr, "broadcast: %s: %v\n", name, err)
			stop()
			os.Exit(1)
		}
	}
}
