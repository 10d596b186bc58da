package l2

import (
	"context"

	"github.com/redis/rueidis"
	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// A command writes one key, and reports whether its condition held. It must not use memory that the caller may change.
type command func(context.Context, rueidis.Client) (ok bool, err error)

// ownCommand is the context of a command that may outlive its caller, and so must not refer to the caller's context.
var ownCommand = context.WithValue(context.Background(), conn.LimitedKey{}, true)

// write sends a command after the key's pending deletions; for overwrites see awaitDeletesFor. When ctx or RemoteTimeout ends, write returns
// an error and the command goes on. Its outcome is then passed to late. A nil reply is not an error.
// The caller has begun Work.
func (r *Store) write(ctx context.Context, overwrites bool, key, operation string, do command, late func(error)) (ok bool, err error) {
	type outcome struct {
		ok  bool
		err error
	}
	s := r.Servers.Of("", key)
	_, err = s.Send.Once(ctx, operation, func(ctx context.Context, redis rueidis.Client) error {
		detached := ownCommand
		if span := trace.SpanFromContext(ctx); span.SpanContext().IsValid() {
			detached = trace.ContextWithSpan(ownCommand, span)
		}
		ended := make(chan outcome, 1)
		background.Go(func() {
			var o outcome
			failures, done := r.Pending.awaitDeletesFor(detached, overwrites, key)
			if o.err = reply.FirstError(failures...); o.err == nil {
				o.ok, o.err = do(detached, s.Send.Isolating(s.Send.Batched(redis))) // ConnWriteTimeout bounds it
				done(key, o.err)
			}
			ended <- o
		})
		if o, answered := send.Await(ctx, ended); answered {
			ok = o.ok
			return o.err
		}
		r.Work.More()
		go func() {
			defer r.Work.End()
			late((<-ended).err)
			r.evictUnpushed(key)
			r.announceLater(key) // the caller's announcement may have preceded the command
		}()
		return background.Cause(ctx)
	})
	s.Send.Refusals.Record(ctx, send.WriteOperation(operation), key, err)
	return ok, err
}
