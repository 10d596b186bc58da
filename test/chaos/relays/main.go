// Command relays checks that the relays of package source/postgres recover from an event while the writes go on.
// scripts/relays builds and runs it, and test/chaos/README.md lists its rules.
//
//	relays [-event NAME,…] PROGRAM…
//
// Each PROGRAM is a build of test/chaos/compat/relay, and runs one node.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"time"
)

const (
	windowTime   = time.Second      // of one measurement
	recoveryTime = 30 * time.Second // from the end of an event until the former level must be back
)

func main() {
	names := flag.String("event", "", "the events, with commas; default all")
	flag.Parse()
	if err := run(context.Background(), *names, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "relays:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, names string, programs []string) (err error) {
	chosen, err := eventsNamed(names)
	if err != nil {
		return err
	}
	if len(programs) == 0 {
		return errors.New("name the program of each node")
	}
	f := new(fleet)
	defer func() { err = errors.Join(err, f.close()) }()
	if err := f.start(ctx, programs); err != nil {
		return err
	}
	before, err := f.warmUp(ctx)
	if err != nil {
		return err
	}
	fmt.Printf("%-14s %v\n", "before", before)
	var failures []error
	for _, e := range chosen {
		if err := f.undergo(ctx, e, before); err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", e.name, err))
		}
	}
	return errors.Join(append(failures, f.conclude(), f.checkShares())...)
}

// warmUp returns the level of the first window in which the fleet is healthy.
func (f *fleet) warmUp(ctx context.Context) (level, error) {
	return f.awaitLevel(ctx, func(l level) error { return l.isBackAt(level{commands: l.commands}) })
}

// undergo causes an event, waits for the recovery, and judges the writes in between.
func (f *fleet) undergo(ctx context.Context, e event, before level) error {
	began := time.Now()
	if err := e.cause(ctx, f); err != nil {
		return err
	}
	ended := time.Now()
	after, err := f.awaitLevel(ctx, func(l level) error { return l.isBackAt(before) })
	recovered := time.Now().Add(-windowTime)
	fmt.Printf("%-14s %v, %v after the event\n", e.name, after, recovered.Sub(ended).Round(time.Second))
	if err != nil || e.judge == nil {
		return err
	}
	figures, err := e.judge(f.deliveries(began, recovered))
	fmt.Printf("%-14s meanwhile: %s\n", "", figures)
	return err
}

// awaitLevel measures windows until one passes the rule, or recoveryTime is over.
func (f *fleet) awaitLevel(ctx context.Context, rule func(level) error) (level, error) {
	for began := time.Now(); ; {
		l, err := f.measure(ctx)
		if err != nil {
			return l, err
		}
		if err := rule(l); err == nil || time.Since(began) > recoveryTime {
			return l, err
		}
	}
}

// conclude stops the writes, and waits until Redis has deleted all keys in their order.
func (f *fleet) conclude() error {
	if err := f.writer.stop(); err != nil {
		return err
	}
	users := len(f.writer.commits())
	var err error
	for began := time.Now(); time.Since(began) < recoveryTime; time.Sleep(100 * time.Millisecond) {
		err = errors.Join(f.tap.keepsOrder("user:", "page:", users), f.tap.keepsOrder("product:", "listing:", f.products))
		if err == nil {
			break
		}
	}
	if err != nil {
		return err
	}
	fmt.Printf("%d users and %d products were invalidated in the order of their templates\n", users, f.products)
	return nil
}

// checkShares returns an error if some program has delivered nothing. The run then says nothing about that program.
func (f *fleet) checkShares() error {
	delivered := map[string]int{}
	for _, n := range f.nodes {
		state, err := n.state()
		if err != nil {
			return err
		}
		delivered[n.command.Path] += state.Delivered
	}
	for program, keys := range delivered {
		if keys == 0 {
			return fmt.Errorf("%s has delivered nothing", program)
		}
	}
	return nil
}
