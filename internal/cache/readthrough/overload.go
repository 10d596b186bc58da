package readthrough

import (
	"context"
	"slices"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/loadcall"
)

// awaitCPU delays the misses of an overloaded process until it is idle: see starvation/queue.go. It fails them if the
// reader's time ends first. That includes a reader with FailSafe, whose check for deletions would need CPU time too.
//
// Only a node that recovers from a fault delays its misses. Any other is busy with its own work, which would not end.
// A loader's read never waits, because it belongs to a miss that has begun.
func (p *Pipeline) awaitCPU(ctx context.Context, pl *Plan, batch []keyRead) {
	if !p.Starvation.Queues() || pl.Priority == loadcall.Nested {
		return
	}
	recovers := func(k keyRead) bool { return !k.answered && p.Owner(k.Key).IsRecovering() }
	if !slices.ContainsFunc(batch, recovers) {
		return
	}
	p.Starvation.AwaitIdle(ctx)
	if err := background.Cause(ctx); err != nil {
		failUnanswered(batch, err)
	}
}
