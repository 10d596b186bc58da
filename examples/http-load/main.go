// Command http-load sends requests to running nodes of the example "http". It prints their throughput, their latency
// and their hit ratio.
//
//	go run ./http-load -duration 10s -workers 32 -writes 0.05
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"time"
)

func main() {
	var l load
	targets := flag.String("target", "http://localhost:8080", "URLs of the nodes' API, separated by commas")
	admins := flag.String("admin", "http://localhost:9464", "URLs of the nodes' admin servers, separated by commas")
	flag.DurationVar(&l.duration, "duration", 5*time.Second, "how long to send requests")
	flag.IntVar(&l.workers, "workers", 16, "how many requests run at once")
	flag.Float64Var(&l.writes, "writes", 0.01, "the share of requests that change an airport")
	flag.Parse()
	l.targets, l.admins = strings.Split(*targets, ","), strings.Split(*admins, ",")

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := l.run(ctx, os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "http-load:", err)
		os.Exit(1)
	}
}
