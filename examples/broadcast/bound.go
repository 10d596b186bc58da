package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
)

const (
	bound = 200 * time.Millisecond // Options.MaxStaleness
	lag   = 800 * time.Millisecond
)

// showBound updates a row while the broker lags. One reader has RequireBus, and the other does not.
func showBound(ctx context.Context, out io.Writer, broker *broker, database *database) (err error) {
	var f fleet
	defer func() { err = errors.Join(err, f.close(context.WithoutCancel(ctx))) }()
	slow := &wire{mayLag: true}
	for _, role := range []struct {
		name  string
		bound time.Duration
		wire  *wire
	}{{"writer", bound, new(wire)}, {"bounded-reader", bound, slow}, {"plain-reader", 0, slow}} {
		transport, err := broker.connect(role.wire)
		if err != nil {
			return err
		}
		n, err := openNode(ctx, role.name, transport, database, role.bound)
		if errors.Is(err, broadcast.ErrNoFence) {
			fmt.Fprintf(out, "  this transport has no fence, and so no staleness bound: %v\n", err)
			return nil
		}
		if err != nil {
			return err
		}
		f = append(f, n)
	}
	writer, bounded, plain := f[0], f[1], f[2]
	const name = "renamed while the broker lags"
	code := codes[0]
	// A node may flush L1 when it first hears of another. So the writer speaks before the readers fill theirs.
	if _, err := f.update(ctx, 0, code, "before the lag"); err != nil {
		return err
	}

	broker.slowDown(slow, lag)
	defer broker.slowDown(slow, 0)
	if _, err := writer.rename(ctx, code, name); err != nil {
		return err
	}
	acknowledged := time.Now()
	var plainStale time.Duration
	var plainErr error
	var reading sync.WaitGroup
	reading.Go(func() { plainStale, plainErr = plain.staleFor(ctx, code, name, acknowledged) })
	stale, err := bounded.staleFor(ctx, code, name, acknowledged)
	reading.Wait()
	if err != nil || plainErr != nil {
		return errors.Join(err, plainErr)
	}
	if stale > bound {
		return fmt.Errorf("a node with RequireBus read the old row %v after the update, and its bound is %v", stale, bound)
	}
	fmt.Fprintf(out, "  the broker lags %v: a node read the old row for %v; with RequireBus for %v, within its bound of %v\n",
		lag, round(plainStale), round(stale), bound)
	return nil
}

// staleFor reads a row until it has its new name. It returns how long after the update the last read began that returned the old one.
func (n *node) staleFor(ctx context.Context, code, name string, updated time.Time) (stale time.Duration, err error) {
	err = fleet{n}.await(ctx, func(n *node) (bool, error) {
		age := time.Since(updated)
		got, err := n.airports.Get(ctx, code)
		if got != name {
			stale = age
		}
		return got == name, err
	})
	return stale, err
}
