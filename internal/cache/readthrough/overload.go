package readthrough

import (
	"context"
	"slices"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/loadcall"
)

// awaitCPU delays the misses of an overloaded process until it is idle: see starvation/queue.go. It fails them if the
// reader's time ends first. That includes a reader with FailSafe, whose check for deletions would need CPU time too.
func (p *Pipeline) awaitCPU(ctx context.Context, pl *Plan, batch []keyRead) {
	pl.Queued = p.Starvation.Queues() && pl.beginsWork() && slices.ContainsFunc(batch, p.burdensRecovery)
	if !pl.Queued {
		return
	}
	p.Starvation.AwaitIdle(ctx, p.Lifetime.Err)
	if err := background.Cause(ctx); err != nil {
		failUnanswered(batch, err)
	}
}

// beginsWork reports whether a read's misses are new work. Those of a loader or a write belong to work that has begun.
func (pl *Plan) beginsWork() bool {
	return pl.Priority != loadcall.Nested && !pl.ForWrite && (pl.AsksRedis || pl.Loads())
}

// burdensRecovery reports whether a key needs a fetch or a load, while its server recovers from a fault. Without a
// fault, the process is busy with its own work, which no queue would end.
func (p *Pipeline) burdensRecovery(k keyRead) bool {
	return !k.answered && p.board.Loads.Running(k.Hash) == nil && p.Owner(k.Key).IsRecovering()
}
