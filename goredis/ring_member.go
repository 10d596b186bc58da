package goredis

import (
	"context"
	"errors"
	"path"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/adapter"
	"github.com/go-nearcache/nearcache/internal/background"
)

// A member is one server of a ring. Until it has a cache, it is itself the hook of its shard: a lock on this server must order the reads of the others.
type member struct {
	ring  *ring
	shard *redis.Client
	send  redis.ProcessHook // below the shard's hooks

	ctx     context.Context // ends when it is removed, or the Near is closed
	leave   context.CancelFunc
	removed atomic.Bool

	// These are set once, under ring.mu and before hook.
	client *nearcache.Client
	cache  adapter.Cache
	rank   int // 0 for the members that had their caches when Attach returned; later ones count up
	hook   atomic.Pointer[hook]
}

// An opener opens the nearcache client for a go-redis client.
type opener func(context.Context, redis.UniversalClient, nearcache.Options) (*nearcache.Client, error)

// open gives the member its cache.
func (m *member) open(ctx context.Context, how opener, withoutRedis bool) error {
	r := m.ring
	options := r.options
	options.Name, options.StartWithoutRedis = path.Join(options.Name, m.shard.Options().Addr), withoutRedis
	r.mu.Lock()
	options.MaxBytes = r.share()
	r.mu.Unlock()
	client, err := how(ctx, m.shard, options)
	if err != nil {
		return err
	}
	h, err := hookFor(client, m.shard, r.closed)
	if err == nil {
		h.ring = r
		err = m.adopt(client, h)
	}
	if err != nil {
		return errors.Join(err, closeSoon(client))
	}
	return h.attach(m.shard)
}

// adopt adds a cache to the ring, unless the member has left.
func (m *member) adopt(client *nearcache.Client, h *hook) error {
	r := m.ring
	r.mu.Lock()
	defer r.mu.Unlock()
	if m.ctx.Err() != nil {
		return nearcache.ErrClosed
	}
	if m.client, m.cache = client, h.cache; r.started {
		r.joined++
		m.rank = r.joined
	}
	h.cache.WrapFence(func(ctx context.Context, own func(context.Context) error) error { return r.fence(ctx, m, own) })
	r.publish()
	m.hook.Store(h)
	return nil
}

// run opens the member's cache, unless it has one, and closes it after the server is removed. A server that refuses may be repaired, so it is tried again.
func (m *member) run() {
	backoff, logged := background.Backoff{Min: time.Second, Max: time.Minute}, ""
	for m.hook.Load() == nil {
		err := m.open(m.ctx, openOnce, true)
		if err != nil && m.ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			m.ring.warn(m.shard, err)
		}
		if m.hook.Load() == nil && !backoff.Wait(m.ctx) {
			return
		}
	}
	if <-m.ctx.Done(); m.removed.Load() {
		_ = closeSoon(m.client) // nobody is left to tell
	}
}

// closeSoon closes a client for which no caller waits.
func closeSoon(client *nearcache.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), nearcache.DefaultRemoteTimeout)
	defer cancel()
	return client.Close(ctx)
}

// shardClosed reports whether go-redis has closed the shard, as SetAddrs does with a removed one. With an ended context, nothing is sent.
func (m *member) shardClosed() bool {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return errors.Is(m.send(ctx, redis.NewStatusCmd(ctx, "ping")), redis.ErrClosed)
}

// replaced reports whether the hook of the cache has been added to the shard.
func (m *member) replaced() bool {
	h := m.hook.Load()
	return h != nil && h.first.Load() != nil
}

// DialHook implements redis.Hook.
func (*member) DialHook(next redis.DialHook) redis.DialHook { return next }

// ProcessHook implements redis.Hook.
func (m *member) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	if m.send == nil { // it is being added
		m.send = next
	}
	if m.replaced() {
		return next
	}
	return func(ctx context.Context, cmd redis.Cmder) error {
		defer m.report(ctx, cmd)
		return next(ctx, cmd)
	}
}

// ProcessPipelineHook implements redis.Hook.
func (m *member) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	if m.replaced() {
		return next
	}
	return func(ctx context.Context, cmds []redis.Cmder) error {
		defer m.report(ctx, cmds...)
		return next(ctx, cmds)
	}
}

// report passes on the effects of commands whose chain is older than the cache. Nothing would invalidate a derived value that has read them.
func (m *member) report(ctx context.Context, cmds ...redis.Cmder) {
	adapter.RecordUncached(ctx)
	var e adapter.Effects
	s := scope{prefixes: m.ring.prefixes()} // without a cache, nothing is exempt
	hooked := m.hook.Load() != nil
	if hooked {
		s = scopeOf(m.cache)
	}
	for _, cmd := range cmds {
		s.addEffects(&e, cmd)
	}
	e.NoteWrites(ctx) // other nodes may have a cache of this server already
	if hooked {
		m.cache.After(&e)
	}
	if e.Synchronizes() {
		m.ring.synchronize()
	}
}
