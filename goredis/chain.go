package goredis

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/adapter"
)

// A chain is the place of a hook in one chain of go-redis.
type chain struct {
	*hook
	next         redis.ProcessHook
	nextPipeline redis.ProcessPipelineHook

	position    position
	stacked     []*hook              // the hooks of this package that follow directly
	automatic   bool                 // built for one batch
	handshake   bool                 // of a new connection, which it identifies
	transaction *adapter.Transaction // of a dedicated connection
	generation  int32                // hook.moves when it was built
	repeated    atomic.Bool          // the same hook appears again below, and does the work
}

// A position says what a chain may do.
type position uint8

const (
	observer  position = iota // it reports the effects of commands, and never answers
	outer                     // hooks of other packages are below it
	innermost                 // it answers from L1
)

// ownFunctions begins the names of chain.process and chain.pipeline.
var ownFunctions = strings.TrimSuffix(functionName(readingOf), "readingOf") + "(*chain)."

// place sets the position of a chain from its next function. inquire calls that function without a command.
func (c *chain) place(next any, inquire func(context.Context)) {
	switch name := functionName(next); {
	case c.node != nil:
	case strings.HasPrefix(name, goRedisPackage):
		c.position = innermost
	case strings.HasPrefix(name, ownFunctions):
		var below *chain
		inquire(withReading(context.Background(), reading{inquiry: &below}))
		c.position, c.stacked = below.position, append([]*hook{below.hook}, below.stacked...)
		if slices.Contains(c.stacked, c.hook) {
			c.position = outer
			c.repeated.Store(true)
		}
	default:
		c.position = outer
	}
}

// answers reports whether this chain may answer a call from L1 and fill it.
func (c *chain) answers(ctx context.Context, how *reading) bool {
	for _, above := range how.outer {
		if above != c && c.position != observer && (above.hook == c.hook || slices.Contains(c.stacked, above.hook)) {
			above.repeated.Store(true)
		}
	}
	return c.active() && !how.fromRedis && how.exchange == nil && ctx.Err() == nil // go-redis returns the error of an ended context
}

// active reports whether this chain may use L1 at all.
func (c *chain) active() bool {
	return c.position == innermost && !c.closed.Load() && c.recognized.Load()
}

// process answers the most frequent hit, that of a plain GET, and leaves all else to processAny.
func (c *chain) process(ctx context.Context, cmd redis.Cmder) error {
	how := readingOf(ctx)
	if get, key, ok := keyOfGet(cmd); ok && how == &usual && c.active() && c.trusted.Load() && adapter.UnderOneOf(key, c.prefixes) &&
		(madeWith(ctx, get) || demandOf(ctx, how, cmd, c.automatic) == how) && ctx.Err() == nil {
		value := c.witness.Hit(ctx, key)
		if text, ok := value.(string); ok {
			get.SetVal(strings.Clone(text))
			return nil
		}
		if adapter.IsAbsent(value) {
			get.SetErr(redis.Nil)
			return redis.Nil
		}
	}
	return c.processAny(ctx, how, cmd)
}

func (c *chain) processAny(ctx context.Context, how *reading, cmd redis.Cmder) (err error) {
	if how.inquiry != nil {
		*how.inquiry = c
		return nil
	}
	if !c.answers(ctx, how) {
		return c.relayOne(ctx, how, cmd)
	}
	wants := demandOf(ctx, how, cmd, c.automatic)
	if wants.fromRedis && wants.bound < 0 {
		return c.relayOne(ctx, how, cmd)
	}
	q := c.witness.Query(ctx, wants.bound)
	if q.Recorded() {
		var end func(error)
		ctx, end = c.record(ctx, &q, cmd)
		defer func() { end(err) }()
	}
	if c.trusted.Load() && !wants.fromRedis {
		if answered, err := c.lookup(ctx, cmd, &q); answered {
			return err
		}
	}
	return c.sendOne(ctx, &q, cmd)
}

func (c *chain) pipeline(ctx context.Context, cmds []redis.Cmder) (err error) {
	how := readingOf(ctx)
	if how.inquiry != nil {
		*how.inquiry = c
		return nil
	}
	if !c.answers(ctx, how) {
		return c.relay(ctx, how, cmds, func(ctx context.Context) error { return c.nextPipeline(ctx, cmds) })
	}
	q, call := c.witness.Query(ctx, how.bound), ctx
	if q.Recorded() {
		var end func(error)
		ctx, end = c.record(ctx, &q, cmds...)
		defer func() { end(err) }()
	}
	rest := cmds
	if c.trusted.Load() {
		rest = c.lookupAll(call, how, cmds, &q)
	}
	for _, cmd := range rest { // a replica must not answer a read with its own bound
		if wants := demandOf(call, how, cmd, true); wants.bound >= 0 && !q.Bounded() {
			q = c.witness.Query(call, wants.bound)
		}
	}
	if len(rest) > 0 {
		err = c.send(ctx, &q, rest, c.effectsOf(rest), false)
	} else if c.automatic {
		return nil // go-redis would give an error to every command of the batch
	}
	if len(rest) < len(cmds) && (err == nil || isReply(err) && firstError(rest) != nil) { // any other error is about the pipeline as a whole
		err = firstError(cmds)
	}
	return err
}

// lookup answers a command from L1, if it can. The error is the command's.
func (c *chain) lookup(ctx context.Context, cmd redis.Cmder, q *adapter.Query) (answered bool, _ error) {
	var value any
	var err error
	if get, key, ok := keyOfGet(cmd); ok {
		if !adapter.UnderOneOf(key, c.prefixes) {
			return false, nil
		}
		value, err = c.cache.Lookup(ctx, []string{"get", key}, q)
		if text, ok := value.(string); ok {
			get.SetVal(strings.Clone(text))
			return true, nil
		}
	} else if parts := c.readParts(make([]string, 0, shortCommand), cmd); parts == nil {
		return false, nil
	} else if parts[0] != "mget" {
		value, err = c.cache.Lookup(ctx, parts, q)
	} else if c.cache.Caches(parts) {
		var values []any
		if values, err = c.cache.LookupMany(ctx, parts[1:], q); values != nil {
			cmd.(*redis.SliceCmd).SetVal(values)
			return true, nil
		}
	}
	if value != nil && codecOf(cmd).load(cmd, value) {
		return true, cmd.Err()
	}
	return errors.Is(err, nearcache.ErrDisconnected), err
}

// lookupAll answers the reads of a pipeline that no earlier command of it can affect, and returns the commands to send.
func (c *chain) lookupAll(ctx context.Context, how *reading, cmds []redis.Cmder, shared *adapter.Query) (rest []redis.Cmder) {
	var own queries
	var sent map[string]bool // keys
	for i, cmd := range cmds {
		wants := how
		if get, ok := cmd.(*redis.StringCmd); !ok || !madeWith(ctx, get) {
			wants = demandOf(ctx, how, cmd, true)
		}
		if !wants.fromRedis && !namesAny(cmd, sent) {
			q := shared
			if wants != how {
				q = own.of(ctx, c.witness, wants.bound)
			}
			if answered, err := c.lookup(ctx, cmd, q); answered {
				cmd.SetErr(err)
				continue
			}
		}
		var e adapter.Effects
		if c.addEffects(&e, cmd); e.Opaque() || i+1 == len(cmds) {
			return append(rest, cmds[i:]...)
		}
		rest = append(rest, cmd)
		for _, key := range e.Keys() {
			if sent == nil {
				sent = make(map[string]bool)
			}
			sent[key] = true
		}
	}
	return rest
}

func namesAny(cmd redis.Cmder, keys map[string]bool) bool {
	if len(keys) == 0 {
		return false
	}
	for _, arg := range cmd.Args() {
		if text, _ := textOf(arg); keys[text] {
			return true
		}
	}
	return false
}

// relayOne is relay for a single command.
func (c *chain) relayOne(ctx context.Context, how *reading, cmd redis.Cmder) error {
	return c.relay(ctx, how, []redis.Cmder{cmd}, func(ctx context.Context) error {
		if err := c.next(ctx, cmd); err != nil || !c.handshake || nameOf(cmd) != "hello" {
			return err
		}
		return c.identifyConnection(ctx)
	})
}

// relay sends commands that this chain does not answer.
func (c *chain) relay(ctx context.Context, how *reading, cmds []redis.Cmder, send func(context.Context) error) error {
	defer c.refuse(ctx)
	if x := how.exchange; x != nil && x.cache == c.cache && c.transaction == nil {
		if c.node != nil {
			clearJSONErrors(cmds) // of an earlier attempt
			x.noteNode(c.node, cmds)
			defer x.noteRedirection(cmds)
		}
		return send(ctx)
	}
	if x := how.exchange; x != nil && c.transaction != nil { // go-redis opens a connection for the exchange
		return x.noteHandshake(c.observe(ctx, cmds, send))
	}
	if c.repeated.Load() || c.closed.Load() {
		return send(ctx)
	}
	if c.position != outer {
		return c.observe(ctx, cmds, send)
	}
	asking := *how
	asking.outer = append(slices.Clip(how.outer), c)
	err := c.observe(withReading(ctx, asking), cmds, send)
	if !c.repeated.Load() {
		c.moveDown(c.generation)
	}
	return err
}

// observe sends commands and reports their effects to the cache.
func (c *chain) observe(ctx context.Context, cmds []redis.Cmder, send func(context.Context) error) error {
	if c.closed.Load() {
		return send(ctx)
	}
	e := c.effectsOf(cmds)
	c.cache.Before(ctx, &e)
	defer func() {
		if c.position == outer {
			if c.repeated.Load() {
				return
			}
			for _, cmd := range cmds { // a hook below may have changed the keys
				c.addEffects(&e, cmd)
			}
		}
		c.after(&e)
	}()
	return send(ctx)
}

func (c *chain) effectsOf(cmds []redis.Cmder) (all adapter.Effects) {
	for _, cmd := range cmds {
		if c.selectsAnother(cmd) {
			c.noteSelect(c.transaction == nil)
		}
		if c.transaction == nil {
			c.addEffects(&all, cmd)
		} else {
			var e adapter.Effects
			c.addEffects(&e, cmd)
			c.transaction.Pass(nameOf(cmd), e, &all)
		}
	}
	return all
}

// after reports commands that have returned. A lock on one shard of a ring also orders the reads of the others.
func (c *chain) after(e *adapter.Effects) {
	c.cache.After(e)
	if c.ring != nil && e.Synchronizes() {
		c.ring.synchronize()
	}
}
