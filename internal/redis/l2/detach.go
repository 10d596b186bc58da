package l2

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/reqctx"
)

// RunDetached runs do to completion, but returns as soon as ctx ends, so that a cancelled request does not cancel its
// invalidation. WaitPending then waits for do, and for the deletions of the written keys that do queues.
func (r *Store) RunDetached(ctx context.Context, do func(context.Context) error, written ...string) error {
	if ctx.Done() == nil {
		return do(ctx)
	}
	result, late := goAndWait(ctx, r.Work, do)
	if late == nil {
		return result
	}
	ticket := r.PendingDeletions.NewTicket()
	endLate := r.beginLate(written...)
	r.Work.More()
	go func() {
		defer r.Work.End()
		defer endLate()
		<-late //nolint:errcheck // the caller has already failed, and do queues what the node retries
		ticket.End(written...)
	}()
	return background.Cause(ctx)
}

// goAndWait runs do on a goroutine that Close waits for, with the values of ctx. If ctx ends first, do goes on, and
// late receives its result. Otherwise late is nil.
func goAndWait[T any](ctx context.Context, work *background.Work, do func(context.Context) T) (result T, late <-chan T) {
	request := reqctx.Borrow(ctx)
	defer request.Leave()
	ended := make(chan T, 1)
	work.More()
	go func() {
		background.GrowStack()
		defer work.End()
		ended <- do(request)
	}()
	select {
	case result = <-ended:
		return result, nil
	case <-ctx.Done():
		return result, ended
	}
}

// evictUnpushed evicts keys from this node after a command that finished when its caller had already left. It skips
// keys that Redis pushes anyway. Without this eviction:
//
//  1. A caller's Delete of k times out, and evicts k locally. The DEL is still on its way.
//  2. A reader on this node fetches the old value, and caches it.
//  3. Redis executes the DEL, and no invalidation reaches this node.
func (r *Store) evictUnpushed(keys ...string) {
	for _, key := range keys {
		if !r.Servers.Of("", key).PushesAll() {
			r.Caches.Announced(key) // the bus does not deliver a node's own announcements
		}
	}
}
