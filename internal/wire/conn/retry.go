package conn

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/wire/connector"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// DoMulti sends commands in one round trip. Commands refused with READONLY are retried with all read-only ones, except
// in the cases that Client lists. The reads may depend on the refused writes, and a demoted server may be empty until
// it has resynchronized. A pipeline with MULTI is retried only if it is exactly one transaction, and then as a whole.
func (c *Client) DoMulti(ctx context.Context, commands ...rueidis.Completed) (results []rueidis.RedisResult) {
	if len(commands) == 0 {
		return nil
	}
	saved := c.save(commands)
	defer saved.release()
	retry := retrier{timeout: c.retryTimeout, backoff: background.Backoff{Min: time.Millisecond, Max: minDialBackoff}}
	var positions []int // the index in results of each command; nil until a refusal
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
		refused := demoted && saved != nil
		if !unsent && !refused {
			return results
		}
		futileRead := errors.Is(first, ErrStillReplica) && connector.OnlyReads(commands)
		if futileRead || !retry.wait(ctx) {
			return results
		}
		if !unsent {
			commands, positions = saved.rebuild(c.B(), results)
		}
	}
}

// retryable reports whether the commands may be retried if no server has executed them.
func (c *Client) retryable(commands []rueidis.Completed) bool {
	return !c.pinned.options.Fixed && !slices.ContainsFunc(commands, isPubSub)
}

// A retrier paces the retries of one call. The first retry is immediate.
type retrier struct {
	timeout time.Duration
	until   time.Time
	backoff background.Backoff
}

// wait pauses before a retry. It reports false if no time is left for one.
func (r *retrier) wait(ctx context.Context) bool {
	now, pause := time.Now(), time.Duration(0)
	if r.until.IsZero() {
		r.until = now.Add(r.timeout)
	} else {
		pause = r.backoff.Next()
	}
	if deadline, ok := ctx.Deadline(); ok && deadline.Before(r.until) {
		r.until = deadline
	}
	return !now.Add(pause).After(r.until) && background.Pause(ctx, pause) == nil
}

// savedCommands is a copy of a pipeline's arguments, for a retry after READONLY. rueidis recycles the original commands
// once they are answered.
type savedCommands struct {
	all   []string // the backing array of parts
	parts [][]string
	reads []bool
	flags connector.Flags // applied to every rebuilt command
}

var spareSaved = sync.Pool{New: func() any { return new(savedCommands) }}

// save copies the arguments of commands that a demoted server may refuse.
// It returns nil if the commands cannot be retried once they were sent.
func (c *Client) save(commands []rueidis.Completed) *savedCommands {
	size, writes := 0, false
	for i := range commands {
		size += len(commands[i].Commands())
		writes = writes || connector.MayWrite(&commands[i])
	}
	if !writes || !c.retryable(commands) {
		return nil
	}
	saved := spareSaved.Get().(*savedCommands)
	saved.all = slices.Grow(saved.all, size)
	for i := range commands {
		from := len(saved.all)
		saved.all = append(saved.all, commands[i].Commands()...)
		saved.parts = append(saved.parts, saved.all[from:])
		saved.reads = append(saved.reads, commands[i].IsReadOnly())
		if commands[i].IsBlock() {
			saved.flags = connector.Blocking
		}
	}
	hasMulti := slices.ContainsFunc(saved.parts, func(parts []string) bool { return isCommand(parts, "MULTI") })
	if hasMulti && !isTransaction(saved.parts) {
		saved.release()
		return nil // a retry would repeat only part of a transaction
	}
	return saved
}

// maxSpareArguments is the size above which savedCommands are not reused, so that spareSaved does not retain a huge
// pipeline.
const maxSpareArguments = 1024

// release lets another call reuse the memory. It may be called on nil.
func (s *savedCommands) release() {
	if s == nil || len(s.all) > maxSpareArguments {
		return
	}
	clear(s.all)
	*s = savedCommands{all: s.all[:0], parts: s.parts[:0], reads: s.reads[:0]}
	spareSaved.Put(s)
}

// rebuild returns the commands to retry after a refusal, and their indexes in results.
func (s *savedCommands) rebuild(
	b rueidis.Builder, results []rueidis.RedisResult,
) (commands []rueidis.Completed, positions []int) {
	whole := isTransaction(s.parts)
	for at := range results {
		if whole || s.reads[at] || reply.IsFromReplica(results[at].Error()) {
			commands = append(commands, connector.Rebuild(b, s.parts[at], s.flags))
			positions = append(positions, at)
		}
	}
	return commands, positions
}

// isTransaction reports whether the commands are exactly one transaction.
func isTransaction(parts [][]string) bool {
	last := len(parts) - 1
	enclosed := last > 0 && isCommand(parts[0], "MULTI") && isCommand(parts[last], "EXEC")
	return enclosed && !slices.ContainsFunc(parts[1:last], func(p []string) bool {
		return isCommand(p, "MULTI") || isCommand(p, "EXEC") || isCommand(p, "DISCARD")
	})
}

func isCommand(parts []string, name string) bool {
	return len(parts) == 1 && strings.EqualFold(parts[0], name)
}
