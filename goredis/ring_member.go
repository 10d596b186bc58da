package goredis

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/adapter"
	"github.com/go-nearcache/nearcache/internal/background"
)

// A member is one server of a ring. Until it has a cache, it is itself the hook of its shard: a lock on this server
// must order the reads of the others.
type member struct {
	ring  *ring
	shard *redis.Client
	send  redis.ProcessHook // below the shard's hooks

	ctx     context.Context // ends when the server is removed, or the Near is closed
	cancel  context.CancelFunc
	removed atomic.Bool
	opened  atomic.Pointer[memberCache] // nil until the member has a cache
}

// A memberCache is the cache of a member. It does not change.
type memberCache struct {
	*attachment
	member *member
	client *nearcache.Client
	rank   int // 0 for the caches that were open when Attach returned; later ones count up
}

func newMember(ctx context.Context, r *ring, shard *redis.Client) *member {
	m := &member{ring: r, shard: shard}
	m.ctx, m.cancel = context.WithCancel(ctx)
	shard.AddHook(m)
	return m
}

func (m *member) address() string         { return m.shard.Options().Addr }
func (m *member) cache() *memberCache     { return m.opened.Load() }
func (m *member) setCache(c *memberCache) { m.opened.Store(c) }
func (m *member) isRemoved() bool         { return m.removed.Load() }

// remove makes run close the cache.
func (m *member) remove() {
	m.removed.Store(true)
	m.cancel()
}

// An opener opens the nearcache client for a go-redis client.
type opener func(context.Context, redis.UniversalClient, nearcache.Options) (*nearcache.Client, error)

// open gives the member its cache.
func (m *member) open(ctx context.Context, openClient opener, withoutRedis bool) error {
	options := m.ring.optionsFor(m)
	options.StartWithoutRedis = withoutRedis
	client, err := openClient(ctx, m.shard, options)
	if err != nil {
		return err
	}
	h, err := m.ring.addCache(m, client)
	if err != nil {
		return errors.Join(err, closeSoon(client))
	}
	return h.attachSingle()
}

// run opens the member's cache, unless it has one, and closes it after the server is removed.
// A server that refuses may be repaired, so it is tried again.
func (m *member) run() {
	backoff := background.Backoff{Min: time.Second, Max: time.Minute}
	logged := ""
	for retries := m.cache() == nil; retries; {
		err := m.open(m.ctx, openOnce, true)
		if err != nil && m.ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			m.ring.warn(m, err)
		}
		retries = m.cache() == nil && backoff.Wait(m.ctx)
	}
	<-m.ctx.Done()
	if c := m.cache(); c != nil && m.isRemoved() {
		_ = closeSoon(c.client) // no caller could take the error
		attachedCaches.removeClosed()
	}
}

// closeSoon closes a client for which no caller waits.
func closeSoon(client *nearcache.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), nearcache.DefaultRemoteTimeout)
	defer cancel()
	return client.Close(ctx)
}

// shardClosed reports whether go-redis has closed the shard, as SetAddrs does with a removed one. With an ended
// context, nothing is sent.
func (m *member) shardClosed() bool {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return errors.Is(m.send(ctx, redis.NewStatusCmd(ctx, "ping")), redis.ErrClosed)
}

// replaced reports whether the hook of the cache has been added to the shard.
func (m *member) replaced() bool {
	c := m.cache()
	return c != nil && c.hooked()
}

// DialHook implements redis.Hook. It stays in use when the member has a cache.
func (m *member) DialHook(next redis.DialHook) redis.DialHook {
	internals := m.ring.internals
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := next(ctx, network, address)
		if err == nil && conn != nil && internals.mayDialSubscription() {
			conn = watchMessages(conn, m.ring)
		}
		return conn, err
	}
}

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

// report passes on the effects of commands whose chain is older than the cache. Nothing would invalidate a derived
// value that has read them.
func (m *member) report(ctx context.Context, cmds ...redis.Cmder) {
	adapter.RecordUncached(ctx)
	var e adapter.Effects
	s := scope{prefixes: m.ring.prefixes()} // without a cache, nothing is exempt
	opened := m.cache()
	if opened != nil {
		s = opened.scope
	}
	for _, cmd := range cmds {
		s.addEffects(&e, cmd)
	}
	e.NoteWrites(ctx) // other nodes may have a cache of this server already
	if opened != nil {
		opened.cache.After(&e)
		opened.registration.evictFromSiblings(cmds, nil)
	}
	if e.Synchronizes() {
		m.ring.synchronize()
	}
}
