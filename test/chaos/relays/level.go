package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// The margins by which a level may exceed the former one.
const (
	lagMargin     = 250 * time.Millisecond
	commandFactor = 1.5
)

// A level describes the fleet during one window.
type level struct {
	lag      time.Duration // the median
	commands float64       // in Redis, for each write
	failures int           // of the relays
	backlog  int           // rows from before the window that are still in the outbox
	reason   string        // of a node's Health, at the end
	heap     int           // of the largest node, at the end
}

func (l level) String() string {
	return fmt.Sprintf("lag %v, %.1f commands a write, %d failures, %d old rows, heap %d MiB",
		l.lag.Round(time.Millisecond), l.commands, l.failures, l.backlog, l.heap>>20)
}

// isBackAt returns an error if the level is worse than a former one.
func (l level) isBackAt(former level) error {
	switch {
	case l.backlog > 0:
		return errors.New("the outbox has a backlog")
	case l.failures > 0:
		return errors.New("relays fail")
	case l.lag > former.lag+lagMargin:
		return errors.New("the invalidations lag")
	case l.commands > former.commands*commandFactor:
		return errors.New("the load of Redis is too high")
	case l.reason != "":
		return fmt.Errorf("a node is not healthy: %s", l.reason)
	}
	return nil
}

// measure watches the fleet for one window.
func (f *fleet) measure(ctx context.Context) (l level, err error) {
	start, err := f.state()
	if err != nil {
		return l, err
	}
	began, commands := time.Now(), f.tap.commandCount()
	time.Sleep(windowTime)
	writes := f.deliveries(began, time.Now())
	if len(writes) == 0 {
		return l, cmp.Or(f.writer.stop(), errors.New("the writes have stalled"))
	}
	l.lag = lagOf(writes, 50)
	l.commands = float64(f.tap.commandCount()-commands) / float64(len(writes))
	end, err := f.state()
	if err != nil {
		return l, err
	}
	l.failures, l.reason, l.heap = end.Failures-start.Failures, end.Reason, end.Heap
	err = f.pool.QueryRow(ctx, `SELECT count(*) FROM nearcache.outbox WHERE announced < $1`, began).Scan(&l.backlog)
	return l, err
}

// state returns the failures of all nodes, the first reason and the largest heap.
func (f *fleet) state() (all state, err error) {
	for _, n := range f.nodes {
		one, err := n.state()
		if err != nil {
			return all, err
		}
		all.Failures += one.Failures
		all.Reason = cmp.Or(all.Reason, one.Reason)
		all.Heap = max(all.Heap, one.Heap)
	}
	return all, nil
}

// A delivery is the fate of the first key of one steady write.
type delivery struct {
	deletions
	after time.Duration // from the start of the period to the commit
	lag   time.Duration // from the commit to the first deletion, or until now
}

// deliveries returns the steady writes of a period.
func (f *fleet) deliveries(from, until time.Time) (writes []delivery) {
	for i, committed := range f.writer.commits() {
		if committed.After(from) && committed.Before(until) {
			d := f.tap.deletionsOf("user:", i+1)
			writes = append(writes, delivery{d, committed.Sub(from), cmp.Or(d.first, time.Now()).Sub(committed)})
		}
	}
	return writes
}

// lagOf returns a percentile of the lags of some writes. There must be at least one.
func lagOf(writes []delivery, percent int) time.Duration {
	sorted := slices.SortedFunc(slices.Values(writes), func(a, b delivery) int { return cmp.Compare(a.lag, b.lag) })
	return sorted[(len(sorted)-1)*percent/100].lag.Round(time.Millisecond)
}
