package goredis

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/adapter"
)

// A target is the go-redis client that a hook is made for. It is empty for NewHook, whose clients are hidden.
type target struct {
	single *redis.Client // a client of one server, or a shard of ring
	ring   *ring
	nodes  *clusterNodes // of a cluster client, or of the cluster of node
	node   *redis.Client // a node of a cluster, whose hook only observes
}

// An attachment joins one go-redis client to a cache. All chains of that client and its clones share it.
type attachment struct {
	target
	scope
	cache  adapter.Cache
	closed *atomic.Bool // of the Near

	registration *registration   // knows the siblings of the cache
	witness      adapter.Witness // knows when the client has last reached the tracked server
	identity     identity
	role         roleCheck

	bottom atomic.Pointer[redis.ProcessPipelineHook] // sends a pipeline below all hooks
	warned sync.Once
}

func newAttachment(cache adapter.Cache, closed *atomic.Bool, to target, history *connectionHistory) *attachment {
	a := &attachment{target: to, scope: scopeOf(cache), cache: cache, closed: closed, role: roleCheck{cache: cache}}
	a.registration = attachedCaches.add(cache)
	a.witness = cache.NewWitness(a.checkServer)
	a.identity = identity{
		cache: cache, witness: a.witness, role: &a.role, history: history, warn: a.warn,
		optionsKnown: to.single != nil,
	}
	return a
}

// setBottom keeps the next function of the client's first chain, below which there is no hook yet.
func (a *attachment) setBottom(next redis.ProcessPipelineHook) (isFirst bool) {
	return a.bottom.CompareAndSwap(nil, &next)
}

// hooked reports whether go-redis has built a chain for the client.
func (a *attachment) hooked() bool { return a.bottom.Load() != nil }

// checkServer is the check of adapter.Witness.
func (a *attachment) checkServer(ctx context.Context) (tracked, gone bool) {
	if a.closed.Load() || !a.identity.isVerified() {
		return false, true
	}
	p := a.identity.askServer(ctx, false)
	batch := p.appendTo(nil)
	err := a.sendCheck(ctx, batch)
	gone = errors.Is(err, redis.ErrClosed)
	if failedUnsent(err, batch) {
		return false, gone
	}
	return a.identity.confirm(p), gone
}

// sendCheck bypasses the other hooks, unless this version of go-redis hides the way.
func (a *attachment) sendCheck(ctx context.Context, batch []redis.Cmder) error {
	if bottom := a.bottom.Load(); bottom != nil {
		return (*bottom)(ctx, batch)
	}
	_, err := a.single.Pipelined(ctx, func(p redis.Pipeliner) error { return p.BatchProcess(ctx, batch...) })
	return err
}

// needsRole reports whether a replica must not answer commands. A replica in a cluster redirects readers by itself.
func (a *attachment) needsRole(q *adapter.Query, e *adapter.Effects) bool {
	return !a.identity.isCluster() && a.role.isNeeded(q, e)
}

// warn logs the first reason why the client gets no hits.
func (a *attachment) warn(remedy string) {
	a.warned.Do(func() {
		logger := a.cache.Logger()
		logger.WarnContext(adapter.Advice(), "nearcache: the go-redis hook does not cache", slog.String("error", remedy))
	})
}
