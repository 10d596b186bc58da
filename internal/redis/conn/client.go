package conn

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// A Client is a rueidis.Client for the current server of its Pinned. It retries a command that no server has executed, until its retry
// timeout or the caller's context ends. Calls that take a connection for themselves (Dedicated, streams, subscriptions, blocking
// commands) are not retried. If the server is replaced, they fail within Options.Timeout.
type Client struct {
	pinned       *Pinned
	retryTimeout time.Duration
}

var _ rueidis.Client = (*Client)(nil)

// Retrying returns a client that retries commands refused with READONLY, for up to retryTimeout. It wraps a client that discovers the
// primary by itself, possibly late.
func Retrying(redis rueidis.Client, retryTimeout time.Duration) *Client {
	p := &Pinned{options: Options{Timeout: retryTimeout}}
	p.client = Client{pinned: p, retryTimeout: retryTimeout}
	p.current.Store(&generation{redis: redis})
	return &p.client
}

// Replace makes a client from Retrying send new commands through redis. The previous client is closed.
func (c *Client) Replace(redis rueidis.Client) {
	next := &generation{redis: redis, cluster: redis.Mode() == rueidis.ClientModeCluster}
	before := c.pinned.current.Swap(next)
	before.isRetired.Store(true)
	c.pinned.retired.Go(func() { before.drain(c.retryTimeout) })
}

// checkSlots returns an error for a command that was built before the client became a cluster client. Such a command has no slot.
func (gen *generation) checkSlots(commands ...rueidis.Completed) error {
	const noSlot = 1 << 15
	if gen.cluster && slices.ContainsFunc(commands, func(command rueidis.Completed) bool { return command.Slot() >= noSlot }) {
		return &DialError{fmt.Errorf("%.0wthe command was built before the cluster was known: build it anew", rueidis.ErrNoSlot)}
	}
	return nil
}

// acquire returns the current generation. The caller must call release.
func (c *Client) acquire() *generation {
	for {
		if gen := c.pinned.current.Load(); gen.acquire() {
			return gen
		}
	}
}

// B returns a command builder.
func (c *Client) B() rueidis.Builder { return c.pinned.current.Load().redis.B() }

type fromPrimaryKey struct{}

// FromPrimary returns a context for reads whose replies count only if the server reports, in the same round trip, that it is a primary.
func FromPrimary(ctx context.Context) context.Context {
	return context.WithValue(ctx, fromPrimaryKey{}, true)
}

// IsFromPrimary reports whether ctx comes from FromPrimary.
func IsFromPrimary(ctx context.Context) bool { return ctx.Value(fromPrimaryKey{}) != nil }

// needsRoleCheck reports whether to send ROLE with the commands: on the caller's request, or because no tracking connection knows the
// role. A cluster client never needs the check, because any node might answer it, and a replica redirects readers.
func (c *Client) needsRoleCheck(ctx context.Context, gen *generation, commands []rueidis.Completed) bool {
	untracked := c.pinned.options.Redis.InitAddress != nil && !c.pinned.live.Load()
	return !gen.cluster && !c.pinned.options.Replica && (IsFromPrimary(ctx) || untracked && c.retryable(commands))
}

// sendWithRoleCheck sends ROLE and then the commands. A demoted server still answers reads, with outdated data. Its replies are
// dropped, so that the commands can be retried.
func (c *Client) sendWithRoleCheck(ctx context.Context, gen *generation, commands ...rueidis.Completed) []rueidis.RedisResult {
	b, roleRefused := gen.redis.B, c.pinned.roleRefused.Load()
	all := make([]rueidis.Completed, 1, 1+len(commands))
	if roleRefused {
		all[0] = b().Hello().Build()
	} else {
		all[0] = b().Role().Build()
	}
	for _, command := range commands {
		all = append(all, gen.copyOf(command))
	}
	replies := gen.redis.DoMulti(ctx, all...)
	if reply.IsError(replies[0].Error()) && !roleRefused {
		c.pinned.roleRefused.Store(true)
		replies[0] = gen.redis.Do(ctx, b().Hello().Build())
	}
	if role, _ := replies[0].ToAny(); !reply.ParseRole(role).NotPrimary() { // a server that reports no role counts as a primary
		return replies[1:]
	}
	c.pinned.onReadOnly(gen, ErrNotPrimary)
	return FailAll(&DialError{ErrNotPrimary}, len(commands))
}

// copyOf copies a command that must survive being sent. rueidis recycles an answered command unless it is pinned, and pinning would
// write to a command that other goroutines may be sending.
func (gen *generation) copyOf(command rueidis.Completed) rueidis.Completed {
	parts := command.Commands()
	same := gen.redis.B().Arbitrary(parts[0]).Args(parts[1:]...)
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

// FailAll returns n results with the same error.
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

// retryable reports whether the commands may be retried if no server has executed them.
func (c *Client) retryable(commands []rueidis.Completed) bool {
	return !c.pinned.options.Fixed && !slices.ContainsFunc(commands, func(command rueidis.Completed) bool { return command.NoReply() || command.IsUnsub() })
}

// A retrier paces the retries of one call. The first retry is immediate.
type retrier struct {
	client  *Client
	until   time.Time
	backoff background.Backoff
}

func (r *retrier) wait(ctx context.Context) bool {
	now, pause := time.Now(), time.Duration(0)
	if r.until.IsZero() {
		r.until = now.Add(r.client.retryTimeout)
	} else {
		pause = r.backoff.Next()
	}
	if deadline, ok := ctx.Deadline(); ok && deadline.Before(r.until) {
		r.until = deadline
	}
	return !now.Add(pause).After(r.until) && background.Pause(ctx, pause) == nil
}

// send sends commands once, on the current generation. demoted is true if the server refused one of them with READONLY.
func (c *Client) send(ctx context.Context, commands []rueidis.Completed) (replies []rueidis.RedisResult, demoted bool) {
	gen := c.acquire()
	switch err := gen.checkSlots(commands...); {
	case err != nil:
		replies = FailAll(err, len(commands))
	case c.needsRoleCheck(ctx, gen, commands):
		replies = c.sendWithRoleCheck(ctx, gen, commands...)
	default:
		replies = sendOn(ctx, gen.redis, commands...)
	}
	gen.release()
	if replies[0].NonRedisError() != nil && c.pinned.closed.Load() { // after a failed dial, rueidis no longer reports that it is closed
		return FailAll(rueidis.ErrClosing, len(commands)), false
	}
	for i := range replies {
		if err := replies[i].Error(); err != nil && reply.IsFromReplica(err) {
			c.pinned.onReadOnly(gen, err)
			return replies, true
		}
	}
	return replies, false
}

// Do sends one command.
func (c *Client) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	return c.DoMulti(ctx, command)[0]
}

// DoMulti sends commands in one round trip. Commands refused with READONLY are retried together with all reads. The reads may
// depend on the refused writes, and a demoted server may be empty until it has resynchronized. A transaction is retried as a whole.
func (c *Client) DoMulti(ctx context.Context, commands ...rueidis.Completed) (results []rueidis.RedisResult) {
	if len(commands) == 0 {
		return nil
	}
	parts, reads := c.partsOf(commands) // rueidis recycles a command's arguments as soon as it is answered
	blocks := slices.ContainsFunc(commands, func(command rueidis.Completed) bool { return command.IsBlock() })
	retry := retrier{client: c, backoff: background.Backoff{Min: time.Millisecond, Max: minDialBackoff}}
	var positions []int // index in results of each command; nil in the first attempt
	for {
		replies, demoted := c.send(ctx, commands)
		if positions == nil {
			results = replies
		}
		for i, at := range positions {
			results[at] = replies[i]
		}
		first := replies[0].Error()
		unsent := first != nil && Misdirected(first) && c.retryable(commands) // then none of the commands was sent
		if !unsent && (!demoted || parts == nil) || !retry.wait(ctx) {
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

// partsOf copies the commands' arguments and marks the reads. It returns nil if the commands cannot be retried once they were sent.
func (c *Client) partsOf(commands []rueidis.Completed) (parts [][]string, reads []bool) {
	size, writes := 0, false
	for i := range commands {
		size += len(commands[i].Commands())
		writes = writes || mayWrite(&commands[i])
	}
	if !writes || !c.retryable(commands) {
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
	if !isTransaction(parts) && slices.ContainsFunc(parts, func(p []string) bool { return isCommand(p, "MULTI") }) {
		return nil, nil // a retry would repeat only part of a transaction
	}
	return parts, reads
}

// mayWrite reports whether a command may be a write. rueidis does not mark a read as read-only if it has its own connection.
func mayWrite(command *rueidis.Completed) bool {
	return !command.IsReadOnly() && !slices.Contains([]string{"GET", "MGET", "PTTL", "TYPE"}, command.Commands()[0])
}

// isTransaction reports whether the commands are exactly one transaction.
func isTransaction(parts [][]string) bool {
	last := len(parts) - 1
	return last > 0 && isCommand(parts[0], "MULTI") && isCommand(parts[last], "EXEC") &&
		!slices.ContainsFunc(parts[1:last], func(p []string) bool { return isCommand(p, "MULTI") || isCommand(p, "EXEC") || isCommand(p, "DISCARD") })
}

func isCommand(parts []string, name string) bool {
	return len(parts) == 1 && strings.EqualFold(parts[0], name)
}

// DoCache reads through rueidis's own cache, if that is enabled.
func (c *Client) DoCache(ctx context.Context, command rueidis.Cacheable, ttl time.Duration) rueidis.RedisResult {
	gen := c.acquire()
	defer gen.release()
	return gen.redis.DoCache(ctx, command, ttl)
}

// DoMultiCache is DoCache for several commands.
func (c *Client) DoMultiCache(ctx context.Context, commands ...rueidis.CacheableTTL) []rueidis.RedisResult {
	gen := c.acquire()
	defer gen.release()
	return gen.redis.DoMultiCache(ctx, commands...)
}

// DoStream sends a command whose reply is streamed to a writer.
func (c *Client) DoStream(ctx context.Context, command rueidis.Completed) rueidis.RedisResultStream {
	gen := c.acquire()
	defer gen.release()
	return gen.redis.DoStream(ctx, command)
}

// DoMultiStream is DoStream for several commands.
func (c *Client) DoMultiStream(ctx context.Context, commands ...rueidis.Completed) rueidis.MultiRedisResultStream {
	gen := c.acquire()
	defer gen.release()
	return gen.redis.DoMultiStream(ctx, commands...)
}

// Dedicated calls fn with a dedicated connection.
func (c *Client) Dedicated(fn func(rueidis.DedicatedClient) error) error {
	gen := c.acquire()
	defer gen.release()
	return gen.redis.Dedicated(fn)
}

// Dedicate returns a dedicated connection.
func (c *Client) Dedicate() (rueidis.DedicatedClient, func()) {
	gen := c.acquire()
	defer gen.release()
	return gen.redis.Dedicate()
}

// Receive subscribes. It returns an error when the server is replaced. rueidis.ErrClosing means that the client was closed.
func (c *Client) Receive(ctx context.Context, subscribe rueidis.Completed, fn func(rueidis.PubSubMessage)) error {
	gen := c.acquire()
	defer gen.release()
	err := gen.redis.Receive(ctx, subscribe, fn)
	if errors.Is(err, rueidis.ErrClosing) && gen.isRetired.Load() {
		return errors.Join(errAborted, io.ErrUnexpectedEOF)
	}
	return err
}

// Nodes returns the client under its address or, for a client from Retrying, the nodes that the wrapped client has discovered.
func (c *Client) Nodes() map[string]rueidis.Client {
	if addresses := c.pinned.options.Redis.InitAddress; addresses != nil {
		return map[string]rueidis.Client{addresses[0]: c}
	}
	return c.pinned.current.Load().redis.Nodes()
}

// Mode returns the mode of the underlying client.
func (c *Client) Mode() rueidis.ClientMode { return c.pinned.current.Load().redis.Mode() }

// Close closes the Pinned.
func (c *Client) Close() { c.pinned.Close() }
