package node

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/base/usercode"
	"github.com/go-nearcache/nearcache/internal/redis/pending"
)

// A Lifetime owns the goroutines of one cache. It ends with its own Close or with the node's.
type Lifetime struct {
	node   *Node
	cache  string
	work   background.Work
	closed atomic.Bool
	done   chan struct{} // closed when Close returns
}

// NewLifetime returns the lifetime of the named cache.
func (n *Node) NewLifetime(cache string) *Lifetime {
	l := &Lifetime{node: n, cache: cache, done: make(chan struct{})}
	l.work.Init(&n.Work, errs.ErrClosed)
	return l
}

// Err returns an ErrClosed if the cache or the node is closed.
func (l *Lifetime) Err() error {
	switch {
	case l.node.Closed():
		return errs.ErrClosed
	case l.closed.Load():
		// %.0w matches ErrClosed without its text, which is about the client.
		return fmt.Errorf("%.0wnearcache: the cache %q is closed: make a new one with New", errs.ErrClosed, l.cache)
	}
	return nil
}

// Go runs do on a new goroutine that Close waits for. Its context has the values of ctx, and ends with the cache
// instead of with ctx. Go reports false if the cache is closed.
func (l *Lifetime) Go(ctx context.Context, do func(context.Context)) bool {
	return l.node.spawn(ctx, &l.work, do)
}

// GoOn is Go for a goroutine of the cache that hands work to another goroutine. It cannot fail: Close lets that work
// finish.
func (l *Lifetime) GoOn(ctx context.Context, do func(context.Context)) {
	l.node.Work.More()
	l.work.More()
	l.node.run(ctx, &l.work, do)
}

// Close waits for the cache's goroutines, cancels them when ctx ends, and then calls release. Meanwhile it makes one
// attempt to send the pending invalidations under the prefixes. A second call waits for the first.
func (l *Lifetime) Close(ctx context.Context, release func(), prefixes ...string) error {
	if !l.closed.CompareAndSwap(false, true) {
		return background.Wait(ctx, l.done)
	}
	defer close(l.done)
	defer release()
	limit, cancel := context.WithTimeout(context.WithoutCancel(ctx), l.node.RemoteTimeout)
	defer cancel()
	var attempts []pending.Attempt
	for _, prefix := range prefixes {
		attempts = append(attempts, l.node.Remote.PendingDeletions.AttemptAll(prefix))
	}
	err := l.work.Close(ctx, l.node.RemoteTimeout)
	for _, attempt := range attempts {
		attempt.Wait(limit)
	}
	for _, prefix := range prefixes { // announcements come last, because each deletion queues one
		l.node.Remote.PendingAnnouncements.Attempt(prefix).Wait(limit)
	}
	return err
}

// spawn is Lifetime.Go for the work of a cache, or of the node itself if cache is nil.
func (n *Node) spawn(ctx context.Context, cache *background.Work, do func(context.Context)) bool {
	if !n.Work.Begin() {
		return false
	}
	owner := cmp.Or(cache, &n.Work)
	if !owner.Begin() {
		n.Work.End()
		return false
	}
	n.run(ctx, owner, do)
	return true
}

func (n *Node) run(ctx context.Context, owner *background.Work, do func(context.Context)) {
	go func() {
		background.GrowStackDeep()
		defer n.Work.End()
		defer owner.End()
		n.Survive(func() { do(owner.WithValues(ctx)) })
	}()
}

// Survive calls do, which may call the user's code, and logs a panic instead of crashing. The log omits the panic's
// value, which may hold cached data.
func (n *Node) Survive(do func()) {
	usercode.Catch(do, func(ending *usercode.Ending) {
		n.Logger.ErrorContext(usercode.Advice(context.Background()),
			"nearcache: a callback failed in the background",
			slog.String("error", ending.Summary()), slog.String("stack", string(ending.Stack)))
	})
}
