package rueidisclient

import (
	"context"
	"slices"
	"time"

	"github.com/redis/rueidis"
)

// cancellable returns the context for sending commands. With AlwaysPipelining, its cancellation ends a blocking command
// even if it also has a deadline.
//
// On an exclusive connection, rueidis watches a context only if it sees no deadline. That connection then pipelines for
// good, and its release after Dedicated takes a round trip without a deadline. So other commands keep their deadline.
func (p *passThrough) cancellable(ctx context.Context, commands ...rueidis.Completed) context.Context {
	if p.root.config.AlwaysPipelining && slices.ContainsFunc(commands, blocks) {
		return hiddenDeadline{ctx}
	}
	return ctx
}

func blocks(command rueidis.Completed) bool { return command.IsBlock() }

// A hiddenDeadline reports no deadline, but still ends at that of its context.
type hiddenDeadline struct{ context.Context }

func (hiddenDeadline) Deadline() (deadline time.Time, ok bool) { return time.Time{}, false }
