package goredis

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/adapter"
)

// longestHeld limits how long L1 keeps a reply, as the default TTL of typed caches does.
const longestHeld = nearcache.DefaultTTL

// An exchange is one round trip through the user's client: the user's commands, and the questions of the misses that fill L1.
type exchange struct {
	*chain
	reads []read
	batch []redis.Cmder // all that is sent, in order
	fills bool

	oneRead  [1]read // reads and batch of a single command, which spares two allocations
	oneBatch [3]redis.Cmder

	abort      context.CancelFunc // see noteHandshake and noteRedirection
	aborted    error
	redirected atomic.Bool // see noteRedirection

	mu     sync.Mutex
	sentTo map[redis.Cmder]*redis.Client // in a cluster: the node that a command was sent to last
}

// A read is a cacheable command of an exchange.
type read struct {
	cmd       redis.Cmder
	many      bool // MGET
	misses    adapter.Misses
	questions []redis.Cmder // of all misses, in order; a part of the batch
}

// sendOne sends a command that L1 has not answered. Where L1 cannot help, most commands are writes or GETs that fill nothing. Those need no exchange.
func (c *chain) sendOne(ctx context.Context, q *adapter.Query, cmd redis.Cmder) error {
	effects := c.effectsOf([]redis.Cmder{cmd})
	reads := effects.ReadsCachedKeys()
	if !c.trusted.Load() || c.failing.Load() || c.needsRole(q, &effects) || reads && !c.declines(cmd) {
		return c.send(ctx, q, []redis.Cmder{cmd}, effects, true)
	}
	c.cache.Before(ctx, &effects)
	defer c.after(&effects)
	err := c.next(ctx, cmd)
	if cmd.SetErr(err); reads && (err == nil || errors.Is(err, redis.Nil)) {
		c.cache.CountReply(err != nil)
	}
	return err
}

// declines reports whether a command is a GET whose reply L1 has no use for. The hooks below, and those of a cluster's nodes, need an exchange to know it for a miss.
func (c *chain) declines(cmd redis.Cmder) bool {
	_, key, ok := keyOfGet(cmd)
	return ok && c.stacked == nil && c.nodes == nil && c.cache.Declines(key)
}

// send sends the commands that L1 has not answered. A command that is alone stays outside a pipeline unless questions go with it.
func (c *chain) send(ctx context.Context, q *adapter.Query, cmds []redis.Cmder, effects adapter.Effects, alone bool) error {
	if alone && c.failing.Load() && effects.ReadsValues() && effects.Plain() && !q.Bounded() {
		err := c.observe(ctx, cmds, func(ctx context.Context) error { return c.next(ctx, cmds[0]) })
		if c.noteOutcome(err); c.failing.Load() || !c.trusted.Load() || !c.needsRole(q, &effects) {
			return err
		}
	}
	verifies := !c.trusted.Load()
	// In a pipeline, a blocking command would lose its timeout.
	asksRole := !verifies && (!alone || effects.Plain()) && c.needsRole(q, &effects) && !slices.ContainsFunc(cmds, redis.Cmder.NoRetry)
	x := &exchange{chain: c, batch: slices.Clip(cmds)}
	defer x.end()
	if effects.ReadsCachedKeys() && !effects.Opaque() && !c.cache.Closed() && (!verifies || c.verificationDue()) {
		effects = x.begin(ctx, cmds)
	} else {
		c.cache.Before(ctx, &effects)
	}
	var proof proof
	if !c.cluster && (x.fills || verifies && len(x.reads) > 0) {
		proof = c.askIdentity(ctx, verifies)
		x.batch = proof.appendTo(x.batch)
	} else if verifies && len(x.reads) > 0 {
		proof.node, proof.slots = x.reads[0].misses.NodeID(), redis.NewClusterSlotsCmd(ctx, "cluster", "slots")
		x.batch = proof.appendTo(x.batch)
	}
	err := x.roundTrip(ctx, cmds, &effects, alone, asksRole)
	if len(x.reads) > 0 {
		tracked := c.judge(ctx, proof, verifies)
		x.land(ctx, tracked && (c.cluster || c.witness.Confirm(q.Began())), verifies && !tracked)
	}
	return err
}

// roundTrip sends the batch, and returns the error of cmds.
func (x *exchange) roundTrip(ctx context.Context, cmds []redis.Cmder, effects *adapter.Effects, alone, asksRole bool) (err error) {
	defer x.after(effects)
	extended := asksRole || len(x.batch) > len(cmds)
	callers := ctx
	if alone && extended && (x.nodes != nil && x.nodes.cluster.Options().MaxRedirects > 0 || x.single != nil && x.single.Options().MaxRetries <= 0) {
		ctx, x.abort = context.WithCancel(ctx)
		defer x.abort()
	}
	if x.abort != nil || len(x.reads) > 0 && (x.stacked != nil || x.nodes != nil) {
		ctx = withReading(ctx, reading{bound: -1, exchange: x})
	}
	switch {
	case asksRole:
		err = x.fromPrimary(ctx, cmds, alone)
	case extended:
		err = errorOf(x.sendBatch(ctx, alone), x.batch, cmds)
	case alone:
		err = x.next(ctx, cmds[0])
	default:
		return x.nextPipeline(ctx, cmds)
	}
	if x.redirected.Load() || alone && extended && refusesPipeline(err) {
		cmds[0].SetErr(nil)
		err = x.next(withReading(callers, reading{bound: -1, exchange: x}), cmds[0])
	}
	if alone {
		err = cmp.Or(x.aborted, err)
		cmds[0].SetErr(err)
		if extended {
			x.noteOutcome(err)
		}
	}
	return err
}

// sendBatch sends the batch so that go-redis can retry it as it would the user's commands.
func (x *exchange) sendBatch(ctx context.Context, alone bool) error {
	switch {
	case alone && len(x.batch) == 1:
		err := x.next(ctx, x.batch[0])
		x.batch[0].SetErr(err)
		return err
	case alone && x.fills && !x.cluster:
		return x.nextPipeline(ctx, retryable(x.batch))
	}
	return x.nextPipeline(ctx, x.batch)
}

// If go-redis cannot open a connection for a pipeline, it tries its main pool too. So a hung server could cost a read two timeouts for each attempt, only because questions go
// with it. The next two methods prevent that.

// noteOutcome makes single reads go without questions from a timeout until the next reply.
func (h *hook) noteOutcome(err error) {
	if failing := isTimeout(err); failing != h.failing.Load() {
		h.failing.Store(failing)
	}
}

// noteHandshake ends the exchange of a client without retries once a new connection has timed out. It returns err.
func (x *exchange) noteHandshake(err error) error {
	if x.abort != nil && x.single != nil && isTimeout(err) {
		x.aborted = err
		x.abort()
	}
	return err
}

// noteRedirection ends the pipeline of a single read that a node has redirected, so that the read is sent alone. A pipeline follows a redirection only after a backoff.
func (x *exchange) noteRedirection(cmds []redis.Cmder) {
	if x.abort != nil && slices.ContainsFunc(cmds, func(cmd redis.Cmder) bool { return adapter.IsRedirection(cmd.Err()) }) {
		x.redirected.Store(true)
		x.abort()
	}
}

// refusesPipeline reports whether a cluster client has sent nothing because of a command's routing policy. The dynamic resolver of go-redis 9.23 does that for MGET and EXISTS.
// The error has no type.
func refusesPipeline(err error) bool {
	return err != nil && strings.HasPrefix(err.Error(), "redis: cannot pipeline command ")
}

func isTimeout(err error) bool {
	failure, ok := errors.AsType[net.Error](err)
	return ok && failure.Timeout()
}

// errorOf returns what a pipeline of cmds would have returned, given the error of a larger batch.
func errorOf(err error, batch, cmds []redis.Cmder) error {
	if err != nil && firstError(batch) == nil { // it failed before any command was sent
		for _, cmd := range cmds {
			cmd.SetErr(err)
		}
	}
	return firstError(cmds)
}

// begin starts the misses among cmds and builds the batch. It returns the effects of the other commands.
func (x *exchange) begin(ctx context.Context, cmds []redis.Cmder) (others adapter.Effects) {
	x.reads, x.batch = slices.Grow(x.oneRead[:0], len(cmds)), slices.Grow(x.oneBatch[:0], 2*len(cmds)+1) // with PTTL and the proof
	for _, cmd := range cmds {
		if parts := x.readParts(make([]string, 0, shortCommand), cmd); parts != nil && x.cache.Caches(parts) {
			r, from := read{cmd: cmd, many: parts[0] == "mget", misses: x.cache.Begin(ctx, parts, longestHeld)}, len(x.batch)
			for i := range r.misses.Len() {
				m := r.misses.At(i)
				if m.Fills() {
					x.ask(redis.NewIntCmd(ctx, "pttl", cmd.Args()[1+i]), 1)
				}
				for q := range m.Questions() {
					args, keyAt := m.Question(q)
					x.ask(redis.NewCmd(ctx, args...), keyAt)
				}
			}
			r.questions = x.batch[from:]
			x.reads = append(x.reads, r)
		} else {
			x.addEffects(&others, cmd)
		}
		x.batch = append(x.batch, cmd)
	}
	x.cache.Before(ctx, &others)
	return others
}

func (x *exchange) ask(question redis.Cmder, keyAt int) {
	question.SetFirstKeyPos(int8(keyAt))
	x.batch, x.fills = append(x.batch, question), true
}

func (x *exchange) end() {
	for _, r := range x.reads {
		r.misses.End()
	}
}

// noteNode records which node of a cluster gets commands.
func (x *exchange) noteNode(node *redis.Client, cmds []redis.Cmder) {
	if !x.fills {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.sentTo == nil {
		x.sentTo = make(map[redis.Cmder]*redis.Client)
	}
	for _, cmd := range cmds {
		x.sentTo[cmd] = node
	}
}

// identified reports whether a read and its questions went to the address of the tracking connection.
func (x *exchange) identified(r read) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	node, address := x.sentTo[r.cmd], r.misses.Address()
	return node != nil && (node.Options().Addr == address || node.NodeAddress() == address) &&
		!slices.ContainsFunc(r.questions, func(question redis.Cmder) bool { return x.sentTo[question] != node })
}

// land passes the replies to the cache. It stores them only if they are from the tracked server and database. Foreign replies say nothing about those in L1.
func (x *exchange) land(ctx context.Context, tracked, foreign bool) {
	for _, r := range x.reads {
		err := r.cmd.Err()
		if err != nil && !isReply(err) {
			continue
		}
		r.takeAnswers()
		origin := adapter.Tracked
		if !tracked {
			origin = adapter.Untracked
		} else if x.cluster && len(r.questions) > 0 && !x.identified(r) {
			origin = adapter.Unidentified
		}
		r.misses.Deliver(origin, func(i int) (any, int64) {
			if foreign {
				return nil, 0
			}
			return r.reply(i, err)
		})
		x.nodes.hookExisting(ctx)
	}
}

func (r read) takeAnswers() {
	rest := r.questions
	for i := range r.misses.Len() {
		m := r.misses.At(i)
		if m.Fills() {
			m.SetPTTL(rest[0].(*redis.IntCmd).Result())
			rest = rest[1:]
		}
		for q := range m.Questions() {
			answer, err := rest[0].(*redis.Cmd).Result()
			if errors.Is(err, redis.Nil) {
				err = nil
			} else if err != nil {
				answer = nil // from an earlier attempt
			}
			m.SetAnswer(q, answer, err)
			rest = rest[1:]
		}
	}
}

// reply returns what Redis has said about the key of miss i, or nil for an error.
func (r read) reply(i int, err error) (value any, size int64) {
	switch {
	case errors.Is(err, redis.Nil):
		return adapter.Absent(), 0
	case err != nil:
		return nil, 0
	case !r.many:
		return codecOf(r.cmd).save(r.cmd, len(r.questions) > 0)
	}
	values := r.cmd.(*redis.SliceCmd).Val()
	if len(values) != r.misses.Len() {
		return nil, 0
	}
	if values[i] == nil {
		return adapter.Absent(), 0
	}
	return values[i], int64(boxedLength(values[i]))
}
