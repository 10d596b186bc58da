package conn

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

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
