// Package retry applies the retry rules of rueidis to the calls of the rueidis drop-in client, and gives their errors the types of rueidis.
// rueidis cannot retry them itself: typed caches share its connections, and have the rules of package send.
package retry

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/rueidismsg"
	"github.com/go-nearcache/nearcache/internal/redis/secret"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

// ErrFinal matches errors of the caller's own that another attempt would have too.
var ErrFinal = errors.New("the error is not retried")

// A Policy retries the calls on one client.
type Policy struct {
	Pool      *servers.Pool  // has the user's RetryDelay
	Client    rueidis.Client // Pool.Client or one of its nodes; its mode selects the rules
	Disabled  bool           // the user's DisableRetry
	Dedicated bool           // the calls use a connection that cannot be replaced
}

// Do sends a command, and retries it.
func (p Policy) Do(ctx context.Context, command rueidis.Completed, attempt func(context.Context, rueidis.Completed) rueidis.RedisResult) rueidis.RedisResult {
	if !command.IsRetryable() || p.Disabled {
		return p.plain(attempt(ctx, command))
	}
	saved := save(command)
	return p.retryOne(ctx, saved, attempt(ctx, command), func() rueidis.RedisResult { return attempt(ctx, saved.build(p.Client.B())) })
}

// DoMulti sends a pipeline, and retries it.
func (p Policy) DoMulti(ctx context.Context, commands []rueidis.Completed, attempt func(context.Context, ...rueidis.Completed) []rueidis.RedisResult) []rueidis.RedisResult {
	var saved []savedCommand
	if !p.Disabled && slices.ContainsFunc(commands, func(c rueidis.Completed) bool { return c.IsRetryable() }) {
		saved = saveAll(commands)
	}
	return p.retry(ctx, saved, attempt(ctx, commands...), func(some []int) []rueidis.RedisResult {
		return attempt(ctx, lists.Map(some, func(i int) rueidis.Completed { return saved[i].build(p.Client.B()) })...)
	})
}

// Receive subscribes, and subscribes again after a failure.
func (p Policy) Receive(ctx context.Context, redis rueidis.CoreClient, subscribe rueidis.Completed, fn func(rueidis.PubSubMessage)) error {
	return p.Do(ctx, subscribe, func(ctx context.Context, subscribe rueidis.Completed) rueidis.RedisResult {
		return rueidis.NewErrorResult(redis.Receive(ctx, subscribe, fn))
	}).NonRedisError()
}

// DoCache makes a cached read, and retries it. attempt must not send the command itself: see Copy.
func (p Policy) DoCache(ctx context.Context, command rueidis.Cacheable, attempt func() rueidis.RedisResult) rueidis.RedisResult {
	return p.retryOne(ctx, saveRead(command), attempt(), attempt)
}

// ContinueMultiCache is DoCache for several reads, whose first attempt has returned results.
func (p Policy) ContinueMultiCache(ctx context.Context, multi []rueidis.CacheableTTL, results []rueidis.RedisResult, attempt func([]rueidis.CacheableTTL) []rueidis.RedisResult) []rueidis.RedisResult {
	if !slices.ContainsFunc(results, failed) {
		return results
	}
	saved := lists.Map(multi, func(c rueidis.CacheableTTL) savedCommand { return saveRead(c.Cmd) })
	return p.retry(ctx, saved, results, func(some []int) []rueidis.RedisResult { return attempt(lists.Pick(multi, some)) })
}

// retryOne is retry for one command.
func (p Policy) retryOne(ctx context.Context, command savedCommand, first rueidis.RedisResult, attempt func() rueidis.RedisResult) rueidis.RedisResult {
	if !failed(first) {
		return first
	}
	return p.retry(ctx, []savedCommand{command}, []rueidis.RedisResult{first}, func([]int) []rueidis.RedisResult { return []rueidis.RedisResult{attempt()} })[0]
}

// retry continues a call whose first attempt has returned results. attempt sends the commands with some indexes. Without commands, nothing is retried.
func (p Policy) retry(ctx context.Context, commands []savedCommand, results []rueidis.RedisResult, attempt func(some []int) []rueidis.RedisResult) []rueidis.RedisResult {
	for attempts := 1; slices.ContainsFunc(results, failed) && !p.Disabled && !p.Pool.IsClosed() && !send.Expired(ctx); attempts++ {
		some, delay := p.choose(attempts, commands, results)
		if len(some) == 0 || !pause(ctx, delay) {
			break
		}
		for n, result := range attempt(some) {
			results[some[n]] = result
		}
	}
	for i := range results {
		results[i] = p.plain(results[i])
	}
	return results
}

func failed(result rueidis.RedisResult) bool { return reply.FirstError(result.Error()) != nil }

// choose returns the indexes of the commands to retry, and the delay before that. A pipeline to one server is one group, which keeps its order.
// In a cluster, each command and each transaction is a group.
func (p Policy) choose(attempts int, commands []savedCommand, results []rueidis.RedisResult) (some []int, longest time.Duration) {
	for from, to := 0, len(commands); from < len(commands); from = to {
		if p.inCluster() && !p.Dedicated {
			to = from + 1
			for commands[from].is("MULTI") && !commands[to-1].is("EXEC") && to < len(commands) {
				to++
			}
		}
		if first, delay := p.judge(attempts, commands[from:to], results[from:to]); delay >= 0 {
			for i := from + first; i < to; i++ {
				some = append(some, i)
			}
			longest = max(longest, delay)
		}
	}
	return some, longest
}

func (p Policy) inCluster() bool { return p.Client.Mode() == rueidis.ClientModeCluster }

// judge returns from which command on a group is retried, and after what delay. The delay is negative if it is not retried.
func (p Policy) judge(attempts int, commands []savedCommand, results []rueidis.RedisResult) (first int, delay time.Duration) {
	last := len(commands) - 1
	aborted := commands[0].is("MULTI") && commands[last].is("EXEC") && !failed(results[0]) && reply.IsError(results[last].Error())
	if !repeatable(commands, results) && (!aborted || !p.inCluster() || p.Dedicated) {
		return 0, -1
	}
	for i, command := range commands {
		if !command.IsRetryable() || !failed(results[i]) || !p.transient(results[i].Error(), command.NoReply()) {
			continue
		}
		switch delay = p.delay(attempts, command, results[i]); {
		case delay < 0:
		case slices.ContainsFunc(commands[:i], func(c savedCommand) bool { return c.IsWrite() }): // such as MULTI, on which the others depend
			return 0, delay
		default:
			return i, delay
		}
	}
	return 0, -1
}

// repeatable reports whether all commands may be sent again. A subscription has no copy, so rueidis must not have recycled it.
func repeatable(commands []savedCommand, results []rueidis.RedisResult) bool {
	for i := range commands {
		if !commands[i].IsRetryable() || commands[i].NoReply() && results[i].NonRedisError() == nil {
			return false
		}
	}
	return true
}

// finalErrors are no replies, but are not retried.
var finalErrors = []error{errs.ErrDisconnected, servers.ErrNotReached, rueidis.ErrNoSlot, ErrFinal}

// transient reports whether another attempt may not have an error.
func (p Policy) transient(err error, subscription bool) bool {
	if slices.ContainsFunc(finalErrors, func(final error) bool { return errors.Is(err, final) }) {
		return false
	}
	if errors.Is(err, rueidis.ErrClosing) && p.Client != p.Pool.Client { // a client from Nodes never gets new connections
		return false
	}
	switch cluster := p.inCluster(); reply.Classify(err) {
	case reply.Loading:
		return true
	case reply.TryAgain, reply.ClusterDown:
		return cluster
	case reply.Moved, reply.Ask: // rueidis follows them for every other command
		return cluster && subscription && !p.Dedicated
	case reply.None, reply.MaxClients: // rueidis sees a full server as a broken connection
		return !p.Dedicated
	case reply.ReadOnly, reply.MasterDown: // the node replaces its connections to a replica
		return !p.Dedicated && !cluster
	}
	return false
}

// defaultBackoff gives the delays of rueidis: from 2 to 4 µs at first, and then twice as long each time.
var defaultBackoff = background.Backoff{Min: 4 * time.Microsecond, Max: 2 * maxDefaultDelay}

const maxDefaultDelay = time.Second

// delay returns how long to wait after a number of failed attempts. A negative delay ends the retries.
func (p Policy) delay(attempts int, command savedCommand, result rueidis.RedisResult) time.Duration {
	if custom := p.Pool.Redis.RetryDelay; custom != nil {
		return custom(attempts, command.build(p.Client.B()), p.plain(result).Error())
	}
	return min(background.Jitter(defaultBackoff.After(attempts)), maxDefaultDelay)
}

// pause waits before a retry. It reports false if the deadline leaves no time for one. After a cancellation, the retry returns the error of ctx.
func pause(ctx context.Context, delay time.Duration) bool {
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= delay {
		return false
	}
	_ = background.Pause(ctx, delay)
	return true
}

// FailedStream returns a stream that has only an error.
func (p Policy) FailedStream(err error) rueidis.RedisResultStream {
	return rueidis.NewErrorResultStream(p.plain(rueidis.NewErrorResult(err)).Error())
}

// plain returns a result whose error has the type that rueidis would return. Callers use type assertions, as rueidis.IsRedisErr does.
func (p Policy) plain(result rueidis.RedisResult) rueidis.RedisResult {
	err := result.NonRedisError()
	if err == nil || errors.Is(err, servers.ErrNotReached) {
		return result
	}
	switch secret.Unredacted(err).(type) { //nolint:errorlint // an error that wraps one of these says more
	case *conn.DialError, *rueidis.RedisError:
		if text, ok := reply.Text(err); ok && rueidismsg.Check() == nil {
			return rueidis.NewErrorResult(rueidismsg.Error(p.Pool.Secrets.Hide(text)))
		}
	}
	if unsent, ok := err.(*conn.DialError); ok { //nolint:errorlint // as above
		return rueidis.NewErrorResult(unsent.Cause)
	}
	return result
}
