package main

import (
	"context"
	"sync"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// This file has the end of the phase hitsOnly. Hits meet no error and no redirection, so a client must learn of the
// event in another way before its next write.

// firstWriteKeys is enough keys to reach every shard.
const firstWriteKeys = 16

// writeAfterHits makes the first writes since the event, once the time to recover is over.
func (d *drill) writeAfterHits(ctx context.Context) {
	const elapsed = streakLength + idleWindow // the minimum since the plain clients have recovered
	_ = background.Pause(ctx, soon-elapsed)
	var writers sync.WaitGroup
	for _, a := range d.inPhase(hitsOnly) {
		s := a.subject.Load()
		if s == nil {
			continue
		}
		writers.Add(1)
		a.spawn(ctx, func(ctx context.Context) {
			defer writers.Done()
			for key := range firstWriteKeys {
				if a.write(ctx, s, key) != nil {
					return
				}
			}
		})
	}
	rig.MustEnd("the first writes", writers.Wait)
}

// judgeFirstWrites requires that the writes of writeAfterHits succeed. plain is the plain client in the same phase.
func (o *outcome) judgeFirstWrites(plain *outcome, e *drillEvent) {
	failsLikePlain := o.client.dropIn && plain.tallies[writeCall].failed > 0
	dialExceedsTimeout := o.client.typed() && e.slowDials
	if writes := o.tallies[writeCall]; writes.failed > 0 && !failsLikePlain && !dialExceedsTimeout {
		o.find(failedFirstWrite, "write %d after the event fails: %s", writes.calls, writes.failure)
	}
}
