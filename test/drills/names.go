package main

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// This file has two failovers behind a name: the name moves late, or the former primary goes silent.

const (
	replicaReadCount = 200
	replicaReadPace  = 10 * time.Millisecond
	quickFailure     = 500 * time.Millisecond
)

// replicaReads is what came of a client's reads while its name led to a demoted server.
type replicaReads struct {
	dials int // also those of the client's other traffic
	slow  int // the reads that reached the deadline quickFailure
}

// moveNameLate swaps the roles, and moves the name several seconds later.
func moveNameLate(ctx context.Context, d *drill) error {
	return d.outsider.losslessly(ctx, func(old *redistest.Server) error {
		d.outdated.Store(old)
		defer d.outdated.Store(nil)
		if err := d.name.Failover(ctx, 0); err != nil {
			return err
		}
		_ = background.Pause(ctx, outage) // longer than the drop-in clients retry
		var readers sync.WaitGroup
		for _, a := range d.inPhase(hitsOnly) { // in other phases, go-redis itself redials for each refused write
			if s := a.subject.Load(); s != nil && a.client.dropIn {
				readers.Add(1)
				a.spawn(ctx, func(ctx context.Context) {
					defer readers.Done()
					a.readAtReplica(ctx, s)
				})
			}
		}
		rig.MustEnd("the reads of a demoted server", readers.Wait)
		d.hold(ctx, 2*closeDelay)
		return nil
	})
}

// readAtReplica starts reads at a fixed pace, however long they take.
func (a *actor) readAtReplica(ctx context.Context, s *subject) {
	before := a.tap.dials.Load()
	var reads sync.WaitGroup
	for range replicaReadCount {
		reads.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, quickFailure)
			defer cancel()
			_, _ = s.get(ctx, hotKeys)
			a.mu.Lock()
			defer a.mu.Unlock()
			if ctx.Err() != nil {
				a.atReplica.slow++
			}
		})
		_ = background.Pause(ctx, replicaReadPace)
	}
	reads.Wait()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.atReplica.dials = int(a.tap.dials.Load() - before)
}

func (o *outcome) judgeReplicaReads() {
	if o.atReplica.dials >= replicaReadCount {
		o.find(dialStorm, "%d for %d reads of a demoted server", o.atReplica.dials, replicaReadCount)
	}
	if o.atReplica.slow > 0 {
		o.find(slowFailure, "%d of %d reads of a demoted server take %v", o.atReplica.slow, replicaReadCount, quickFailure)
	}
}

// namesReplica reports whether an error tells the user that the address leads to a replica.
func namesReplica(err error) bool { return strings.Contains(err.Error(), "a replica") }

// disableReadTimeouts leaves only contexts to limit the calls of go-redis, so that a server check could hang for good.
func disableReadTimeouts(_ context.Context, d *drill) error {
	for _, a := range d.actors {
		a.tap.readTimeout = -1
	}
	return nil
}

// silencePrimary stops the primary for good without closing its connections, as when its host fails.
func silencePrimary(ctx context.Context, d *drill) error {
	return d.outsider.losslessly(ctx, func(old *redistest.Server) error {
		if err := old.Pause(); err != nil {
			return err
		}
		d.hold(ctx, time.Second)
		return takeOver(ctx, d)
	})
}
