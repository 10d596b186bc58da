// Command patterns puts ways of telling other nodes what changed side by side: Redis server-assisted tracking, Redis Pub/Sub, Redis Streams,
// Kafka, RabbitMQ, NATS and gossip run the same workload, healthy and under the same faults.
//
//	go run .                                               prints the tables
//	go run . -only bound                                   only the staleness bound of RequireBus
//	go run . -systems pubsub,gossip -phase 1s
//	go run . -details RESULTS.md                           also writes the tables
//
// It exits with 1 if a required figure of the bound is missed.
//
// Brokers are started for it, on free loopback ports. One runs within this process: kfake, which speaks Kafka's protocol.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A run has two parts.
const (
	speedPart = "speed"
	boundPart = "bound"
)

var (
	// systems are what the first part compares.
	systems = []string{"tracking", "pubsub", "streams", "kafka", "rabbitmq", "nats", "jetstream", "gossip"}
	// fencedSystems are the transports that must keep the bound.
	fencedSystems = []string{"memory", "pubsub", "sharded", "streams", "kafka", "rabbitmq", "jetstream"}
)

type options struct {
	only, details string
	names         []string // nil: all
	phase         time.Duration
}

func main() {
	var o options
	flag.Func("systems", "what to compare, separated by commas (default: all)", func(list string) error {
		o.names = strings.Split(list, ",")
		for _, name := range o.names {
			if !slices.Contains(systems, name) && !slices.Contains(fencedSystems, name) {
				return fmt.Errorf("%q is none of %q or %q", name, systems, fencedSystems)
			}
		}
		return nil
	})
	flag.StringVar(&o.only, "only", "", `run one part: "speed", or "bound" for RequireBus`)
	flag.DurationVar(&o.phase, "phase", 3*time.Second, "how long each measurement lasts, at least 100ms")
	flag.StringVar(&o.details, "details", "", "the Markdown file that gets all tables")
	flag.Parse()
	if o.phase < 100*time.Millisecond || flag.NArg() > 0 || !slices.Contains([]string{"", speedPart, boundPart}, o.only) {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "patterns:", err)
		stop()
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) error {
	speeds, err := runPart(ctx, o, speedPart, systems, measureSystem, reportSpeed)
	if err != nil {
		return err
	}
	bounds, err := runPart(ctx, o, boundPart, fencedSystems, measureBound, reportBound)
	if err == nil && len(speeds)+len(bounds) == 0 {
		return fmt.Errorf("the part %q has none of the systems %q", o.only, o.names)
	}
	return errors.Join(append(lists.Map(bounds, boundResult.missed), err)...)
}

// runPart measures those systems of a part that the options select, and prints the report. It writes the report unless a system has failed.
func runPart[R any](
	ctx context.Context, o options, part string, names []string, measure func(context.Context, string, time.Duration) (R, error), reportOf func([]R) report,
) (results []R, err error) {
	for _, name := range names {
		if o.only != "" && o.only != part || o.names != nil && !slices.Contains(o.names, name) {
			continue
		}
		fmt.Fprintf(os.Stderr, "patterns: %s: %s\n", part, name)
		if result, failure := measure(ctx, name, o.phase); failure != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", name, failure))
		} else {
			results = append(results, result)
		}
		if ctx.Err() != nil {
			break
		}
	}
	if len(results) == 0 {
		return nil, err
	}
	r := reportOf(results)
	if fmt.Println(r.details); err != nil {
		return results, err
	}
	if o.details != "" {
		err = replace(o.details, part, r.details)
	}
	return results, err
}
