package goredis

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/adapter"
)

// A chain is the place of a hook in one of go-redis's chains of hooks. Commands enter it in read.go. It then answers
// them from L1, sends them (miss.go), or passes them on (forward.go).
type chain struct {
	*attachment
	hook         *hook
	next         redis.ProcessHook
	nextPipeline redis.ProcessPipelineHook

	purpose     purpose
	position    position
	below       []*attachment // of the chains of this package that follow directly
	identifies  bool          // it asks a new connection for its server
	movesBefore int32         // hook.moves when the chain was built
	superseded  atomic.Bool   // the same hook appears again below, and does the work

	// These follow MULTI, for the cache and for its siblings. They are nil unless the chain has its own connection.
	transaction, siblingTransaction *adapter.Transaction
}

// A position says what a chain may do.
type position uint8

const (
	observer  position = iota // it reports the effects of commands, and never answers
	outer                     // hooks of other packages are below it
	innermost                 // it answers from L1
)

// setNext sets the function that sends single commands.
func (c *chain) setNext(next redis.ProcessHook) {
	c.next = next
	inquire := func(ctx context.Context) { _ = next(ctx, nil) }
	switch c.purpose {
	case forDedicated, forHandshake:
		c.transaction = new(adapter.Transaction)
		c.siblingTransaction = new(adapter.Transaction)
		c.identifies = c.purpose == forHandshake && (belongsToGoRedis(next) || isChain(next))
	case forAddHook, forClone:
		c.findPosition(next, inquire)
	case forAutoPipeline:
		if c.hooked() {
			c.nextPipeline = *c.bottom.Load()
			c.findPosition(next, inquire)
		}
	}
}

// setNextPipeline sets the function that sends pipelines. Another hook may be below the chain for pipelines only.
func (c *chain) setNextPipeline(next redis.ProcessPipelineHook) {
	c.nextPipeline = next
	if c.position == innermost || c.purpose == forAutoPipeline {
		c.findPosition(next, func(ctx context.Context) { _ = next(ctx, nil) })
	}
}

// findPosition sets the position from the next function. inquire calls that function without a command.
func (c *chain) findPosition(next any, inquire func(context.Context)) {
	switch {
	case c.node != nil:
		c.position = observer
	case belongsToGoRedis(next):
		c.position = innermost
	case isChain(next):
		inquire(withCall(context.Background(), callInfo{inquiry: c.placeAbove}))
	default:
		c.position = outer
	}
}

// placeAbove sets the position of a chain that another chain of this package follows directly.
func (c *chain) placeAbove(next *chain) {
	c.position = next.position
	c.below = append([]*attachment{next.attachment}, next.below...)
	if slices.Contains(c.below, c.attachment) {
		c.position = outer
		c.superseded.Store(true)
	}
}

// chainMethods begins the names of chain.process and chain.pipeline.
var chainMethods = strings.TrimSuffix(functionName(callOf), "callOf") + "(*chain)."

func isChain(next any) bool { return strings.HasPrefix(functionName(next), chainMethods) }

// supersede tells the outer chains of a call if their hook appears again here.
func (c *chain) supersede(call *callInfo) {
	for _, above := range call.outer {
		sameHook := above.attachment == c.attachment || slices.Contains(c.below, above.attachment)
		if sameHook && above != c && c.position != observer {
			above.superseded.Store(true)
		}
	}
}

// usesL1 reports whether this chain may use L1 at all.
func (c *chain) usesL1() bool {
	return c.position == innermost && !c.closed.Load() && c.identity.knowsKind()
}

// answers reports whether this chain may answer a call from L1, and fill L1.
// A call whose context has ended gets its error from go-redis.
func (c *chain) answers(ctx context.Context, call *callInfo) bool {
	return c.usesL1() && !call.options.fromRedis && call.exchange == nil && ctx.Err() == nil
}

// hasChainsBelow reports whether commands pass this package again: in another cache, or on a node of a cluster.
func (c *chain) hasChainsBelow() bool { return c.below != nil || c.nodes != nil }

func (c *chain) hasOwnConnection() bool { return c.transaction != nil }

func (c *chain) isAutoPipeline() bool { return c.purpose == forAutoPipeline }
