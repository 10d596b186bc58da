package main

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// visitorConfig is a node that opens, reads for a moment and closes, whatever the name does meanwhile.
var visitorConfig = nodeConfig{ID: len(nodeConfigs), Bound: 300 * time.Millisecond}

const (
	// openLimit is how long a visitor tries to open.
	openLimit = 5 * time.Second

	// overtime is what a call may take beyond its context's end, on a machine with a lot to do.
	overtime = 3 * time.Second
)

// visits counts what came of them.
type visits struct{ opened, failed, unclean atomic.Uint64 }

var onVisitor = []namedFault{{"node opened and closed", func(ctx context.Context, f *fleet, e event) (func(context.Context) error, error) {
	config := visitorConfig
	config.Tracking, config.Overwrites = f.tracking, readersOverwrite(f.seed)
	config.Wires = f.wires[config.ID].addresses()
	opening, cancel := context.WithTimeout(ctx, openLimit)
	defer cancel()
	began := time.Now()
	n, err := openNode(opening, config, f.login, f.source)
	if took := time.Since(began); took > openLimit+overtime {
		return nil, fmt.Errorf("chaos: Open took %v, and its context ended after %v", took, openLimit)
	}
	if err != nil {
		f.visits.failed.Add(1) // other faults are in its way
		f.journal.note("the visitor does not open: %v", err)
		return nil, nil
	}
	f.visits.opened.Add(1)
	reading, stop := context.WithCancel(context.WithoutCancel(ctx))
	var readers sync.WaitGroup
	readers.Go(func() {
		n.read(reading, e.Dice, func(demand oracle.Demand, bound time.Duration) witness {
			if demand == oracle.Default {
				demand = oracle.Looser // it knows nothing of what the visitor before it has read
			}
			return f.oracle.Reader(n.ID, demand, bound)
		})
	})
	return func(context.Context) error {
		stop()
		rig.MustEnd("visitor's readers", readers.Wait)
		if err := n.close(); err != nil {
			f.visits.unclean.Add(1)
			f.journal.note("the visitor closes: %v", err)
		}
		return nil
	}, nil
}}}
