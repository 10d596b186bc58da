package rueidisclient

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/wire/conn"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/rueidismsg"
	"github.com/go-nearcache/nearcache/internal/wire/secret"
)

// This file applies rueidis's retry rules, and converts errors to rueidis's types. rueidis's own retries are off,
// because typed caches share the connections and follow the retry rules of package send.

// errFinal marks an error of the drop-in client that must not be retried, because another attempt would fail in the
// same way.
var errFinal = errors.New("the error is not retried")

// A retryPolicy retries the calls on one client.
type retryPolicy struct {
	pool      *servers.Pool  // has the user's RetryDelay
	client    rueidis.Client // pool.Client or one of its nodes; its mode selects the rules
	disabled  bool           // the user's DisableRetry
	dedicated bool           // the calls use a connection that cannot be replaced
}

// These functions make one attempt.
type (
	sendOne  = func(context.Context, rueidis.Completed) rueidis.RedisResult
	sendMany = func(context.Context, ...rueidis.Completed) []rueidis.RedisResult
	readOne  = func() rueidis.RedisResult
	readMany = func([]rueidis.CacheableTTL) []rueidis.RedisResult
	sendSome = func(indexes []int) []rueidis.RedisResult
)

// noRetry is a delay that ends the retries, like any negative result of RetryDelay.
const noRetry time.Duration = -1

// do sends a command. It retries a retryable command, such as a read, after a transient error.
func (p retryPolicy) do(ctx context.Context, command rueidis.Completed, attempt sendOne) rueidis.RedisResult {
	if !command.IsRetryable() || p.disabled {
		return p.withRueidisError(attempt(ctx, command))
	}
	saved := save(command)
	first := attempt(ctx, command)
	return p.retryOne(ctx, saved, first, func() rueidis.RedisResult { return attempt(ctx, saved.build(p.client.B())) })
}

// doMulti sends a pipeline. After a transient error, it retries the commands that are safe to repeat.
func (p retryPolicy) doMulti(
	ctx context.Context, commands []rueidis.Completed, attempt sendMany,
) []rueidis.RedisResult {
	var saved []savedCommand
	if !p.disabled && slices.ContainsFunc(commands, func(c rueidis.Completed) bool { return c.IsRetryable() }) {
		saved = saveAll(commands)
	}
	if ctx.Done() != nil {
		commands = slices.Clone(commands) // after a timeout, the slice stays in the queue of rueidis's connection
	}
	first := attempt(ctx, commands...)
	return p.retry(ctx, saved, first, func(some []int) []rueidis.RedisResult {
		return attempt(ctx, lists.Map(some, func(i int) rueidis.Completed { return saved[i].build(p.client.B()) })...)
	})
}

// receive subscribes, and subscribes again after a transient error.
func (p retryPolicy) receive(
	ctx context.Context, redis rueidis.CoreClient, subscribe rueidis.Completed, fn func(rueidis.PubSubMessage),
) error {
	return p.do(ctx, subscribe, func(ctx context.Context, subscribe rueidis.Completed) rueidis.RedisResult {
		return rueidis.NewErrorResult(redis.Receive(ctx, subscribe, fn))
	}).NonRedisError()
}

// doCache makes a cached read, and retries it after a transient error. attempt must not send the command itself: see
// copyForRetry.
func (p retryPolicy) doCache(ctx context.Context, command rueidis.Cacheable, attempt readOne) rueidis.RedisResult {
	return p.retryOne(ctx, saveRead(command), attempt(), attempt)
}

// continueMultiCache is doCache for several reads, whose first attempt has returned results.
func (p retryPolicy) continueMultiCache(
	ctx context.Context, multi []rueidis.CacheableTTL, results []rueidis.RedisResult, attempt readMany,
) []rueidis.RedisResult {
	if !slices.ContainsFunc(results, failed) {
		return results
	}
	saved := lists.Map(multi, func(c rueidis.CacheableTTL) savedCommand { return saveRead(c.Cmd) })
	return p.retry(ctx, saved, results, func(some []int) []rueidis.RedisResult {
		return attempt(lists.Pick(multi, some))
	})
}

// retryOne is retry for one command.
func (p retryPolicy) retryOne(
	ctx context.Context, command savedCommand, first rueidis.RedisResult, attempt readOne,
) rueidis.RedisResult {
	if !failed(first) {
		return first
	}
	again := func([]int) []rueidis.RedisResult { return []rueidis.RedisResult{attempt()} }
	return p.retry(ctx, []savedCommand{command}, []rueidis.RedisResult{first}, again)[0]
}

// retry retries the failed commands of a call, whose first attempt has returned results. attempt sends the commands at
// the given indexes again. If commands is empty, nothing is retried.
func (p retryPolicy) retry(
	ctx context.Context, commands []savedCommand, results []rueidis.RedisResult, attempt sendSome,
) []rueidis.RedisResult {
	for attempts := 1; slices.ContainsFunc(results, failed) && p.mayRetry(ctx); attempts++ {
		some, delay := p.choose(attempts, commands, results)
		if len(some) == 0 || !hasTimeFor(ctx, delay) {
			break
		}
		_ = background.Pause(ctx, delay) // after a cancellation, the attempt returns the error of ctx
		for n, result := range attempt(some) {
			results[some[n]] = result
		}
	}
	for i := range results {
		results[i] = p.withRueidisError(results[i])
	}
	return results
}

func (p retryPolicy) mayRetry(ctx context.Context) bool {
	return !p.disabled && !p.pool.IsClosed() && !send.Expired(ctx)
}

func failed(result rueidis.RedisResult) bool { return reply.FirstError(result.Error()) != nil }

// choose returns the indexes of the commands to retry, and the delay before that.
func (p retryPolicy) choose(
	attempts int, commands []savedCommand, results []rueidis.RedisResult,
) (some []int, longest time.Duration) {
	for from := 0; from < len(commands); {
		to := from + p.groupLength(commands[from:])
		first, delay := p.chooseInGroup(attempts, commands[from:to], results[from:to])
		if delay >= 0 {
			for i := from + first; i < to; i++ {
				some = append(some, i)
			}
			longest = max(longest, delay)
		}
		from = to
	}
	return some, longest
}

// groupLength returns how many of the first commands are retried together. A pipeline to one server is one group, which
// keeps its order. In a cluster, each command and each transaction is a group.
func (p retryPolicy) groupLength(commands []savedCommand) int {
	if !p.routesBySlot() {
		return len(commands)
	}
	if !commands[0].is("MULTI") {
		return 1
	}
	if exec := slices.IndexFunc(commands, func(c savedCommand) bool { return c.is("EXEC") }); exec >= 0 {
		return exec + 1
	}
	return len(commands)
}

// routesBySlot reports whether the commands of a pipeline may go to different servers.
func (p retryPolicy) routesBySlot() bool { return p.inCluster() && !p.dedicated }

func (p retryPolicy) inCluster() bool { return p.client.Mode() == rueidis.ClientModeCluster }

// chooseInGroup returns the index from which a group of commands is sent again, and the delay before that. A negative
// delay means no retry.
func (p retryPolicy) chooseInGroup(
	attempts int, commands []savedCommand, results []rueidis.RedisResult,
) (first int, delay time.Duration) {
	last := len(commands) - 1
	isTransaction := commands[0].is("MULTI") && commands[last].is("EXEC")
	aborted := isTransaction && !failed(results[0]) && reply.IsError(results[last].Error())
	safeToRepeat := repeatable(commands, results) || aborted && p.routesBySlot()
	if !safeToRepeat {
		return 0, noRetry
	}
	for i, command := range commands {
		if !command.IsRetryable() || !failed(results[i]) || !p.transient(results[i].Error(), command.NoReply()) {
			continue
		}
		delay = p.delay(attempts, command, results[i])
		if delay < 0 {
			continue
		}
		followsWrite := slices.ContainsFunc(commands[:i], func(c savedCommand) bool { return c.IsWrite() })
		if followsWrite { // resend the whole group: the command may depend on an earlier one, such as MULTI
			return 0, delay
		}
		return i, delay
	}
	return 0, noRetry
}

// repeatable reports whether all commands may be sent again. A subscription cannot be copied, so it is repeatable only
// after a network error, when rueidis has not recycled it.
func repeatable(commands []savedCommand, results []rueidis.RedisResult) bool {
	for i := range commands {
		if !commands[i].IsRetryable() || commands[i].NoReply() && results[i].NonRedisError() == nil {
			return false
		}
	}
	return true
}

// finalErrors look like network errors, but are not retried.
var finalErrors = []error{errs.ErrDisconnected, servers.ErrNotReached, rueidis.ErrNoSlot, errFinal}

// transient reports whether another attempt may succeed.
func (p retryPolicy) transient(err error, subscription bool) bool {
	if slices.ContainsFunc(finalErrors, func(final error) bool { return errors.Is(err, final) }) {
		return false
	}
	if errors.Is(err, rueidis.ErrClosing) && p.client != p.pool.Client {
		return false // a client from Nodes never gets new connections
	}
	switch cluster := p.inCluster(); reply.Classify(err) {
	case reply.Loading:
		return true
	case reply.TryAgain, reply.ClusterDown:
		return cluster
	case reply.Moved, reply.Ask: // rueidis itself follows redirections, except for subscriptions
		return cluster && subscription && !p.dedicated
	case reply.None, reply.MaxClients: // a network error; rueidis treats "max clients" as one too
		return !p.dedicated
	case reply.ReadOnly, reply.MasterDown: // a retry helps, because nearcache reconnects to the new primary
		return !p.dedicated && !cluster
	}
	return false
}

// defaultBackoff gives the delays of rueidis: from 2 to 4 µs at first, and then twice as long each time.
var defaultBackoff = background.Backoff{Min: 4 * time.Microsecond, Max: 2 * maxDefaultDelay}

const maxDefaultDelay = time.Second

// delay returns how long to wait after a number of failed attempts. A negative delay ends the retries.
func (p retryPolicy) delay(attempts int, command savedCommand, result rueidis.RedisResult) time.Duration {
	if custom := p.pool.Redis.RetryDelay; custom != nil {
		return custom(attempts, command.build(p.client.B()), p.withRueidisError(result).Error())
	}
	isRead := command.IsReadOnly() && !command.NoReply() // rueidis also flags a subscription as read-only
	if isRead && errors.Is(result.Error(), conn.ErrStillReplica) {
		return noRetry
	}
	return min(background.Jitter(defaultBackoff.After(attempts)), maxDefaultDelay)
}

// hasTimeFor reports whether the deadline leaves time for an attempt after a delay.
func hasTimeFor(ctx context.Context, delay time.Duration) bool {
	deadline, ok := ctx.Deadline()
	return !ok || time.Until(deadline) > delay
}

// failedStream returns a stream that has only an error.
func (p retryPolicy) failedStream(err error) rueidis.RedisResultStream {
	return rueidis.NewErrorResultStream(p.withRueidisError(rueidis.NewErrorResult(err)).Error())
}

// withRueidisError returns a result whose error has the type that rueidis would return. Callers use type assertions,
// as rueidis.IsRedisErr does.
func (p retryPolicy) withRueidisError(result rueidis.RedisResult) rueidis.RedisResult {
	err := result.NonRedisError()
	if err == nil || errors.Is(err, servers.ErrNotReached) {
		return result
	}
	switch secret.Unredacted(err).(type) { //nolint:errorlint // an error that wraps one of these says more
	case *dial.Error, *rueidis.RedisError:
		if text, ok := reply.Text(err); ok && rueidismsg.Check() == nil {
			return rueidis.NewErrorResult(rueidismsg.Error(p.pool.Secrets.Hide(text)))
		}
	}
	if unsent, ok := err.(*dial.Error); ok { //nolint:errorlint // as above
		err = unsent.Cause
		result = rueidis.NewErrorResult(err)
	}
	if errors.Is(err, conn.ErrNotPrimary) { // rueidis has no such error, because it would use the replica
		return rueidis.NewErrorResult(fmt.Errorf("%.0w%w", errs.ErrUnavailable, err))
	}
	return result
}
