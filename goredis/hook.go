package goredis

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/adapter"
)

// A hook is the redis.Hook of this package. go-redis calls its methods to build a chain of hooks: after AddHook, and for
// each clone, transaction, connection and automatic batch.
type hook struct {
	*attachment                // of its first client
	hidden      *hiddenClients // nil if the hook is made for one client
	internals   *internals
	history     connectionHistory

	// building is held from ProcessHook to the second ProcessPipelineHook for one client. That pairs the three calls
	// while other goroutines clone the client.
	building   sync.Mutex
	unfinished *chain

	moves atomic.Int32 // see moveDown
}

func newHook(cache adapter.Cache, closed *atomic.Bool, to target) *hook {
	selfTested.report(cache)
	h := &hook{internals: selfTested.internals}
	attach := func() *attachment { return newAttachment(cache, closed, to, &h.history) }
	h.attachment = attach()
	if to == (target{}) {
		h.hidden = &hiddenClients{first: h.attachment, unidentified: attach(), newAttachment: attach}
	}
	return h
}

// DialHook implements redis.Hook.
func (h *hook) DialHook(next redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := next(ctx, network, address)
		if h.closed.Load() {
			return conn, err
		}
		if err != nil && h.node != nil {
			h.nodes.reloadSlots(ctx)
		}
		if err != nil || conn == nil {
			return conn, err
		}
		if h.node == nil {
			h.notePeer(fmt.Sprint(conn.RemoteAddr()))
		}
		if h.ring == nil && h.internals.mayDialSubscription() { // in a ring, the member watches
			conn = watchMessages(conn, h.attachment)
		}
		return conn, nil
	}
}

// ProcessHook implements redis.Hook.
func (h *hook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	p := h.internals.purpose()
	c := h.newChain(p, next)
	c.setNext(next)
	if p.isClient() {
		h.building.Lock()
		h.unfinished = c
	}
	return c.process
}

// ProcessPipelineHook implements redis.Hook. For a client, go-redis calls it for pipelines and then for transactions.
func (h *hook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	if !h.internals.buildsClient() {
		p := forOtherCall
		if h.node == nil { // a node gets a chain for each pipeline, and answers none
			p = h.internals.purpose()
		}
		c := h.newChain(p, next)
		c.setNextPipeline(next)
		return c.pipeline
	}
	c := h.unfinished
	if c.nextPipeline == nil {
		c.setNextPipeline(next)
		h.noteClient(c.attachment, next)
		return c.pipeline
	}
	h.unfinished = nil
	h.building.Unlock()
	return c.transactionHook(next)
}

func (h *hook) newChain(p purpose, next any) *chain {
	a := h.attachment
	if h.hidden != nil {
		a = h.hidden.attachmentFor(p, next)
	}
	return &chain{attachment: a, hook: h, purpose: p, movesBefore: h.moves.Load()}
}

// noteClient completes an attachment from the first chain of its client.
func (h *hook) noteClient(a *attachment, next redis.ProcessPipelineHook) {
	if h.isUnidentified(a) {
		return
	}
	isFirst := a.setBottom(next)
	if !isFirst || h.hidden == nil {
		return
	}
	kind := h.internals.kindOf(next)
	if kind == unknownKind {
		a.warn("add it to a *redis.Client or a *redis.ClusterClient; for a ring, use Attach")
	}
	a.identity.setKind(kind)
}

func (h *hook) isUnidentified(a *attachment) bool {
	return h.hidden != nil && a == h.hidden.unidentified
}

// attachments returns those of all clients of the hook, and whether there have been several.
func (h *hook) attachments() (all []*attachment, several bool) {
	if h.hidden != nil {
		return h.hidden.all()
	}
	return []*attachment{h.attachment}, false
}

// noteSelect records a SELECT of another database. pooled says that other commands use the same connection.
func (h *hook) noteSelect(sender *attachment, pooled bool) {
	h.history.noteOtherDatabase()
	if !pooled {
		return
	}
	affected := []*attachment{sender}
	if h.isUnidentified(sender) {
		affected, _ = h.attachments()
	}
	for _, a := range affected {
		a.identity.setVerified(false)
	}
}

// maxMoves limits how often a hook adds itself again. A clone with its own hooks asks for a move that cannot help it.
const maxMoves = 16

// moveDown adds the hook again, after the hooks that are below a chain. Those may rewrite keys or values, so the cache
// must stay below them.
func (h *hook) moveDown(c *chain) {
	if h.hidden != nil || c.movesBefore == maxMoves {
		c.warn("another hook was added after it, and may change keys or values: add the hook of nearcache last")
		return
	}
	isFirst := h.moves.CompareAndSwap(c.movesBefore, c.movesBefore+1)
	if !isFirst {
		return
	}
	if h.single != nil {
		h.single.AddHook(h)
	} else {
		h.nodes.addClusterHook(h)
	}
}
