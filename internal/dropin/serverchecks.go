package dropin

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// serverChecks holds the server checks that are running.
type serverChecks struct {
	mu      sync.Mutex
	running map[*ServerCheck]context.CancelFunc
	closed  bool
}

// start runs the periodic checks of one client in a goroutine. After close, it does nothing and reports false.
func (s *serverChecks) start(check *ServerCheck) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		ctx, cancel := context.WithCancel(context.Background())
		lists.Put(&s.running, check, cancel)
		go check.run(ctx)
	}
	return !s.closed
}

func (s *serverChecks) remove(check *ServerCheck) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running[check]()
	delete(s.running, check)
}

func (s *serverChecks) all() []*ServerCheck {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.running))
}

// close cancels all checks. It does not wait for them, because go-redis may ignore the cancellation until its own
// timeout.
func (s *serverChecks) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for _, cancel := range s.running {
		cancel()
	}
}

// A Fence returns once L1 has applied every earlier write.
type Fence = func(context.Context) error

// WrapFence makes Client.Fence call wrap instead of the client's own fence, which wrap gets as own. A go-redis ring
// uses it to fence its other servers too.
func (c *Cache) WrapFence(wrap func(ctx context.Context, own Fence) error) { c.wrapFence.Store(&wrap) }

// Fence runs the node's fence, and a server check for each go-redis client. Afterwards, L1 answers such a client only
// if the client has reached the tracked server since Fence began.
func (c *Cache) Fence(ctx context.Context, node Fence) error {
	if wrap := c.wrapFence.Load(); wrap != nil {
		return (*wrap)(ctx, func(ctx context.Context) error { return c.fence(ctx, node) })
	}
	return c.fence(ctx, node)
}

func (c *Cache) fence(ctx context.Context, node Fence) error {
	began, all := localcache.Now(), c.serverChecks.all()
	rounds := lists.Map(all, (*ServerCheck).request)
	err := node(ctx)
	if err != nil || len(all) == 0 {
		return err
	}
	ctx, cancel := background.WithTimeout(ctx, c.servers.RemoteTimeout)
	defer cancel()
	for i, check := range all {
		if !rounds[i].passes(ctx) {
			check.withdraw(began)
		}
	}
	return nil
}
