package dropin

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// witnesses are those whose checks are running.
type witnesses struct {
	mu      sync.Mutex
	running map[*Witness]context.CancelFunc
	closed  bool
}

// start reports false after close.
func (ws *witnesses) start(w *Witness) bool {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if !ws.closed {
		ctx, cancel := context.WithCancel(context.Background())
		lists.Put(&ws.running, w, cancel)
		go w.run(ctx)
	}
	return !ws.closed
}

func (ws *witnesses) remove(w *Witness) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.running[w]()
	delete(ws.running, w)
}

func (ws *witnesses) all() []*Witness {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return slices.Collect(maps.Keys(ws.running))
}

// close does not wait, because only the client library's own timeouts end a check.
func (ws *witnesses) close() {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.closed = true
	for _, cancel := range ws.running {
		cancel()
	}
}

// A Fence returns once L1 has applied every earlier write.
type Fence = func(context.Context) error

// WrapFence makes Client.Fence call wrap, which may call the client's own fence.
func (r *Cache) WrapFence(wrap func(ctx context.Context, own Fence) error) { r.wrapFence.Store(&wrap) }

// Fence extends the node's fence to the clients with a Witness: L1 answers them afterwards only if they have reached the tracked server since.
func (r *Cache) Fence(ctx context.Context, node Fence) error {
	if wrap := r.wrapFence.Load(); wrap != nil {
		return (*wrap)(ctx, func(ctx context.Context) error { return r.fence(ctx, node) })
	}
	return r.fence(ctx, node)
}

func (r *Cache) fence(ctx context.Context, node Fence) error {
	began, all := localcache.Now(), r.witnesses.all()
	rounds := lists.Map(all, (*Witness).ask)
	if err := node(ctx); err != nil || len(all) == 0 {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, r.config.Servers.RemoteTimeout)
	defer cancel()
	for i, w := range all {
		if !rounds[i].confirms(ctx) {
			w.withdraw(began)
		}
	}
	return nil
}
