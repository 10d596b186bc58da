package conn

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// A Client is a rueidis.Client for one server at a time: the one that its Pinned knows. A command that no server has carried out is sent again, for as
// long as the guard's patience and the caller's context last. What takes a connection for itself (Dedicated, streams, subscriptions, blocking
// commands) is not repeated. If its server is no longer the one, it fails after the guard's patience at the latest.
type Client struct {
	guard    *Pinned
	patience time.Duration
}

var _ rueidis.Client = (*Client)(nil)

// Retrying returns a client that sends again what was refused with READONLY, for as long as patience lasts. It is for a client that finds the primary by
// itself, and may be late.
func Retrying(redis rueidis.Client, patience time.Duration) *Client {
	g := &Pinned{options: Options{Timeout: patience}, endless: make(chan struct{})}
	g.client = Client{guard: g, patience: patience}
	g.current.Store(&generation{redis: redis})
	return &g.client
}

// Replace has a client of Retrying send what comes from now on through another one. The one before is closed.
func (c *Client) Replace(redis rueidis.Client) {
	next := &generation{redis: redis, slotted: redis.Mode() == rueidis.ClientModeCluster}
	before := c.guard.current.Swap(next)
	before.isRetired.Store(true)
	c.guard.retired.Go(func() { before.end(c.patience) })
}

// misbuilt returns an error for a command that was built before its client became that of a cluster, which would look for its slot in vain.
func (n *generation) misbuilt(commands ...rueidis.Completed) error {
	const noSlot = 1 << 15
	if n.slotted && slices.ContainsFunc(commands, func(command rueidis.Completed) bool { return command.Slot() >= noSlot }) {
		return &DialError{errors.New("the command was built before the cluster was known: build it anew")}
	}
	return nil
}

// enter returns the connections to use now. The caller calls leave.
func (c *Client) enter() *generation {
	for {
		if n := c.guard.current.Load(); n.enter() {
			return n
		}
	}
}

// B returns a builder of commands.
func (c *Client) B() rueidis.Builder { return c.guard.current.Load().redis.B() }

type fromPrimary struct{}

// FromPrimary returns a context for reads whose answers count only if they come from a server that says that it is a primary, whatever is known of it.
func FromPrimary(ctx context.Context) context.Context {
	return context.WithValue(ctx, fromPrimary{}, true)
}

// IsFromPrimary reports whether ctx is one of FromPrimary.
func IsFromPrimary(ctx context.Context) bool { return ctx.Value(fromPrimary{}) != nil }

// asksRole reports whether commands go together with the question for the role: because the caller wants that, or for want of a link that knows it. Nobody asks a client that
// finds the nodes of a cluster by itself: any node might answer, and a replica sends readers on.
func (c *Client) asksRole(ctx context.Context, n *generation, commands []rueidis.Completed) bool {
	unlinked := c.guard.options.Redis.InitAddress != nil && !c.guard.live.Load()
	return !n.slotted && (IsFromPrimary(ctx) || unlinked && c.repeats(commands))
}

// askPrimary sends commands after the question for the role. A server that has been demoted answers reads all the same, with what it held then. Its answers are
// dropped, so that the commands can be sent again.
func (c *Client) askPrimary(ctx context.Context, n *generation, commands ...rueidis.Completed) []rueidis.RedisResult {
	b, roleless := n.redis.B, c.guard.roleless.Load()
	all := make([]rueidis.Completed, 1, 1+len(commands))
	if roleless {
		all[0] = b().Hello().Build()
	} else {
		all[0] = b().Role().Build()
	}
	for _, command := range commands {
		all = append(all, n.copyOf(command))
	}
	answers := n.redis.DoMulti(ctx, all...)
	if reply.IsError(answers[0].Error()) && !roleless {
		c.guard.roleless.Store(true)
		answers[0] = n.redis.Do(ctx, b().Hello().Build())
	}
	if role, _ := answers[0].ToAny(); !reply.ParseRole(role).NotPrimary() { // who does not tell is taken for a primary
		return answers[1:]
	}
	c.guard.readOnly(n, ErrNotPrimary)
	return FailAll(&DialError{ErrNotPrimary}, len(commands))
}

// copyOf returns a command to send in place of one that has to last. rueidis gives what was answered to others, unless it is pinned, and to pin it would write to what other goroutines
// may be sending.
func (n *generation) copyOf(command rueidis.Completed) rueidis.Completed {
	parts := command.Commands()
	same := n.redis.B().Arbitrary(parts[0]).Args(parts[1:]...)
	switch {
	case command.IsUnblockOnCancel():
		return same.Blocking().UnblockOnCancel()
	case command.IsBlock():
		return same.Blocking()
	case command.IsReadOnly():
		return same.ReadOnly()
	}
	return same.Build()
}

// FailAll returns n results that are all the same error.
func FailAll(err error, n int) []rueidis.RedisResult {
	return slices.Repeat([]rueidis.RedisResult{rueidis.NewErrorResult(err)}, n)
}

func (c *Client) build(parts []string, blocks bool) rueidis.Completed {
	command := c.B().Arbitrary(parts[0]).Args(parts[1:]...)
	if blocks {
		return command.Blocking()
	}
	return command.Build()
}

// repeats reports whether commands that were not carried out are to be sent again.
func (c *Client) repeats(commands []rueidis.Completed) bool {
	return !c.guard.options.Fixed && !slices.ContainsFunc(commands, func(command rueidis.Completed) bool { return command.NoReply() || command.IsUnsub() })
}

// A repetition knows when to try again, and when no longer.
type repetition struct {
	client  *Client
	until   time.Time
	backoff background.Backoff
}

func (r *repetition) soon(ctx context.Context) bool {
	now, pause := time.Now(), time.Duration(0)
	if r.until.IsZero() {
		r.until = now.Add(r.client.patience)
	} else {
		pause = r.backoff.Next()
	}
	if deadline, ok := ctx.Deadline(); ok && deadline.Before(r.until) {
		r.until = deadline
	}
	return !now.Add(pause).After(r.until) && background.Pause(ctx, pause) == nil
}

// send sends commands once, on the current connections. demoted is true if the server has refused one of them with READONLY.
func (c *Client) send(ctx context.Context, commands []rueidis.Completed) (answers []rueidis.RedisResult, demoted bool) {
	n := c.enter()
	switch err := n.misbuilt(commands...); {
	case err != nil:
		answers = FailAll(err, len(commands))
	case c.asksRole(ctx, n, commands):
		answers = c.askPrimary(ctx, n, commands...)
	case len(commands) == 1:
		answers = []rueidis.RedisResult{n.redis.Do(ctx, commands[0])}
	default:
		answers = n.redis.DoMulti(ctx, commands...)
	}
	n.leave()
	if answers[0].NonRedisError() != nil && c.guard.closed.Load() { // rueidis forgets that it is closed once a connection could not be made
		return FailAll(rueidis.ErrClosing, len(commands)), false
	}
	for i := range answers {
		if err := answers[i].Error(); err != nil && reply.IsFromReplica(err) {
			c.guard.readOnly(n, err)
			return answers, true
		}
	}
	return answers, false
}

// deliver sends commands together. If some are refused with READONLY, they are sent again with all reads. The reads may want to see what was
// refused, and a demoted server may be empty until it has what the new primary holds. A transaction is sent again as a whole.
func (c *Client) deliver(ctx context.Context, commands []rueidis.Completed) (results []rueidis.RedisResult) {
	parts, reads := c.partsOf(commands) // rueidis gives a command's own parts to others as soon as it is answered
	blocks := slices.ContainsFunc(commands, func(command rueidis.Completed) bool { return command.IsBlock() })
	again := repetition{client: c, backoff: background.Backoff{Min: time.Millisecond, Max: shortestRest}}
	var positions []int // of the commands among the results; nil for all
	sent := ctx
	if !blocks {
		sent = c.guard.shared(ctx)
	}
	for {
		answers, demoted := c.send(sent, commands)
		if positions == nil {
			results = answers
		}
		for i, at := range positions {
			results[at] = answers[i]
		}
		first := answers[0].Error()
		if !blocks && isAbandonedDial(first) && ctx.Err() == nil {
			continue // nothing was sent
		}
		unsent := first != nil && Misdirected(first) && c.repeats(commands) // and so all of them
		if !unsent && (!demoted || parts == nil) || !again.soon(ctx) {
			return results
		}
		if unsent {
			continue
		}
		commands, positions = nil, nil
		whole := isTransaction(parts)
		for at := range results {
			if whole || reads[at] || reply.IsFromReplica(results[at].Error()) {
				commands, positions = append(commands, c.build(slices.Clone(parts[at]), blocks)), append(positions, at)
			}
		}
	}
}

// partsOf returns what is needed to build commands anew, and which of them only read; nil if they are not to be repeated once a server has seen them.
func (c *Client) partsOf(commands []rueidis.Completed) (parts [][]string, reads []bool) {
	size, writes := 0, false
	for i := range commands {
		size += len(commands[i].Commands())
		writes = writes || mayWrite(&commands[i])
	}
	if !writes || !c.repeats(commands) {
		return nil, nil
	}
	all := make([]string, 0, size)
	parts, reads = make([][]string, len(commands)), make([]bool, len(commands))
	for i := range commands {
		reads[i] = commands[i].IsReadOnly()
		from := len(all)
		all = append(all, commands[i].Commands()...)
		parts[i] = all[from:len(all):len(all)]
	}
	if !isTransaction(parts) && slices.ContainsFunc(parts, func(p []string) bool { return isOne(p, "MULTI") }) {
		return nil, nil // a part of it would be repeated without the rest
	}
	return parts, reads
}

// mayWrite reports whether a command is more than a read. rueidis does not know it of a read that has a connection to itself.
func mayWrite(command *rueidis.Completed) bool {
	return !command.IsReadOnly() && !slices.Contains([]string{"GET", "MGET", "PTTL", "TYPE"}, command.Commands()[0])
}

// isTransaction reports whether commands are one transaction and nothing else.
func isTransaction(parts [][]string) bool {
	last := len(parts) - 1
	return last > 0 && isOne(parts[0], "MULTI") && isOne(parts[last], "EXEC") &&
		!slices.ContainsFunc(parts[1:last], func(p []string) bool { return isOne(p, "MULTI") || isOne(p, "EXEC") || isOne(p, "DISCARD") })
}

func isOne(parts []string, name string) bool {
	return len(parts) == 1 && strings.EqualFold(parts[0], name)
}

// DoCache reads with rueidis's own cache, if it has one.
func (c *Client) DoCache(ctx context.Context, command rueidis.Cacheable, ttl time.Duration) rueidis.RedisResult {
	n := c.enter()
	defer n.leave()
	return n.redis.DoCache(c.guard.shared(ctx), command, ttl)
}

// DoMultiCache is DoCache for several commands.
func (c *Client) DoMultiCache(ctx context.Context, commands ...rueidis.CacheableTTL) []rueidis.RedisResult {
	n := c.enter()
	defer n.leave()
	return n.redis.DoMultiCache(c.guard.shared(ctx), commands...)
}

// DoStream sends a command whose reply goes to a writer.
func (c *Client) DoStream(ctx context.Context, command rueidis.Completed) rueidis.RedisResultStream {
	n := c.enter()
	defer n.leave()
	return n.redis.DoStream(ctx, command)
}

// DoMultiStream sends several commands whose replies go to writers.
func (c *Client) DoMultiStream(ctx context.Context, commands ...rueidis.Completed) rueidis.MultiRedisResultStream {
	n := c.enter()
	defer n.leave()
	return n.redis.DoMultiStream(ctx, commands...)
}

// Dedicated calls fn with a connection of its own.
func (c *Client) Dedicated(fn func(rueidis.DedicatedClient) error) error {
	n := c.enter()
	defer n.leave()
	return n.redis.Dedicated(fn)
}

// Dedicate returns a connection of the caller's own.
func (c *Client) Dedicate() (rueidis.DedicatedClient, func()) {
	n := c.enter()
	defer n.leave()
	return n.redis.Dedicate()
}

// Receive subscribes. It ends with an error when the server is no longer the one; rueidis.ErrClosing means that the client was closed.
func (c *Client) Receive(ctx context.Context, subscribe rueidis.Completed, fn func(rueidis.PubSubMessage)) error {
	n := c.enter()
	defer n.leave()
	err := n.redis.Receive(ctx, subscribe, fn)
	if errors.Is(err, rueidis.ErrClosing) && n.isRetired.Load() {
		return errors.Join(errCut, io.ErrUnexpectedEOF)
	}
	return err
}

// Nodes returns the client itself, under its address, or the nodes that a client knows which finds them by itself.
func (c *Client) Nodes() map[string]rueidis.Client {
	if addresses := c.guard.options.Redis.InitAddress; addresses != nil {
		return map[string]rueidis.Client{addresses[0]: c}
	}
	return c.guard.current.Load().redis.Nodes()
}

// Mode is rueidis's own.
func (c *Client) Mode() rueidis.ClientMode { return c.guard.current.Load().redis.Mode() }

// Close closes the guard.
func (c *Client) Close() { c.guard.Close() }
