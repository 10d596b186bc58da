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

// A keyWrite is a command that goes on when its caller has left.
type keyWrite struct {
	key, operation string
	bytes          int  // of the values that the command carries
	overwrites     bool // see awaitDeletesFor
	optional       bool // see send.OptionalScripts
	do             command
	late           func(error) // gets the command's error, or nil, if the caller has left
}

// ownCommand is the context of a command that may outlive its caller, and so must not refer to the caller's context.
var ownCommand = context.WithValue(context.Background(), conn.LimitedKey{}, true)

// write sends a command after the key's pending deletions. When ctx or RemoteTimeout ends, write returns an error and
// the command goes on. A nil reply is not an error. The caller has begun Work.
func (r *Store) write(ctx context.Context, w keyWrite) (ok bool, err error) {
	sender := r.sender("", w.key)
	_, err = sender.Once(ctx, w.operation, func(ctx context.Context, redis rueidis.Client) (err error) {
		batched := sender.BatchWrite(redis, w.bytes)
		if batched == nil || r.Undelivered.Waiting.Load() > 0 {
			ok, err = r.writeAsync(ctx, w, sender.Isolating(sender.Batched(redis)))
			return err
		}
		ok, err = w.do(ctx, batched)
		if batched.Abandoned() {
			ok, err = false, r.abandon(ctx, w, func() error { return finishBatched(w, batched) })
		}
		return err
	})
	operation := send.WriteOperation(w.operation)
	if w.optional {
		operation = send.OptionalScripts
	}
	sender.Refusals.Record(ctx, operation, w.key, err)
	return ok, err
}

// finishBatched waits for a batched command whose caller has left. A script that Redis lacks still has to be sent.
func finishBatched(w keyWrite, batched *send.BatchedWrite) error {
	err := batched.Wait(ownCommand)
	if reply.Is(err, reply.NoScript) {
		_, err = w.do(ownCommand, batched)
	}
	return err
}

// writeAsync sends the pending deletions and the command on another goroutine.
func (r *Store) writeAsync(ctx context.Context, w keyWrite, redis rueidis.Client) (ok bool, err error) {
	type outcome struct {
		ok  bool
		err error
	}
	detached := ownCommand
	if span := trace.SpanFromContext(ctx); span.SpanContext().IsValid() {
		detached = trace.ContextWithSpan(ownCommand, span)
	}
	ended := make(chan outcome, 1)
	background.Go(func() {
		var o outcome
		failures, done := r.Pending.awaitDeletesFor(detached, w.overwrites, w.key)
		if o.err = reply.FirstError(failures...); o.err == nil {
			o.ok, o.err = w.do(detached, redis) // ConnWriteTimeout bounds it
			done(w.key, o.err)
		}
		ended <- o
	})
	if o, answered := send.Await(ctx, ended); answered {
		return o.ok, o.err
	}
	return false, r.abandon(ctx, w, func() error { return (<-ended).err })
}

// abandon waits in the background for a command whose caller leaves. It returns the error for that caller.
func (r *Store) abandon(ctx context.Context, w keyWrite, wait func() error) error {
	r.Work.More()
	go func() {
		defer r.Work.End()
		w.late(wait())
		r.evictUnpushed(w.key)
		r.announceLater(w.key) // the caller's announcement may have preceded the command
	}()
	return background.Cause(ctx)
}
