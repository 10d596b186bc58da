package l2

import (
	"cmp"
	"context"

	"github.com/redis/rueidis"
	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// A command writes one key, and reports whether its condition held, such as that of SET NX. It may run after its caller
// has returned, so it must not use memory that the caller may change.
type command func(context.Context, rueidis.Client) (ok bool, err error)

// A keyWrite describes a write of one key. The write goes on in the background if its caller's context ends.
type keyWrite struct {
	key, operation string
	bytes          int  // the size of the values that the command carries
	overwrites     bool // the write is unconditional, so it can replace a pending deletion that the ACL denies
	optional       bool // if the ACL denies this script, other writes still count as allowed: see send.OptionalScripts
	ordered        bool // a late arrival could undo a later write, unlike that of a lease: see abandonedWrites
	do             command
	late           func(error) // gets the command's error, or nil, if the caller has left
}

// ownCommand is the context of a command that may outlive its caller, and so must not refer to the caller's context.
var ownCommand = context.WithValue(context.Background(), conn.LimitedKey{}, true)

// write sends a command in its turn, and after the key's pending deletions. When ctx or RemoteTimeout ends, write
// returns an error and the command goes on. A nil reply is not an error. The caller must have called Work.Begin.
func (r *Store) write(ctx context.Context, w keyWrite) (ok bool, err error) {
	sender, turn := r.sender("", w.key), r.turnOf(w)
	_, err = sender.Once(ctx, w.operation, func(ctx context.Context, redis rueidis.Client) (err error) {
		batched := sender.BatchWrite(redis, w.bytes)
		mayWait := r.Undelivered.Waiting.Load() > 0 || r.Undelivered.abandoned.before(turn, w.key) != nil
		if batched == nil || mayWait {
			ok, err = r.writeAsync(ctx, w, turn, sender.Isolating(sender.Batched(redis)))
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

// turnOf returns the turn of a write that begins now. Turn 0 waits for nothing.
func (r *Store) turnOf(w keyWrite) Turn {
	if !w.ordered {
		return 0
	}
	return r.Turn()
}

// finishBatched waits for a batched command whose caller has left. After NOSCRIPT it runs the command again, which then
// sends the script's text.
func finishBatched(w keyWrite, batched *send.BatchedWrite) error {
	err := batched.Wait(ownCommand)
	if reply.Is(err, reply.NoScript) {
		_, err = w.do(ownCommand, batched)
	}
	return err
}

// writeAsync sends the pending deletions and the command on another goroutine, so that the caller can leave without
// cancelling them.
func (r *Store) writeAsync(ctx context.Context, w keyWrite, turn Turn, redis rueidis.Client) (ok bool, err error) {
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
		if o.err = cmp.Or(r.AwaitTurn(context.Background(), turn, w.key)...); o.err != nil {
			ended <- o
			return
		}
		failures, done := r.Pending.awaitDeletesFor(detached, w.overwrites, w.key)
		if o.err = reply.FirstError(failures...); o.err == nil {
			o.ok, o.err = w.do(detached, redis) // no deadline: rueidis's ConnWriteTimeout limits the wait
			done(w.key, o.err)
		}
		ended <- o
	})
	if o, answered := send.Await(ctx, ended); answered {
		return o.ok, o.err
	}
	return false, r.abandon(ctx, w, func() error { return (<-ended).err })
}

// abandon waits in the background for a command whose caller leaves, and returns the error for that caller. When the
// command ends, abandon evicts the key again, unless Redis pushes it anyway, and announces it again. Otherwise:
//
//  1. The caller times out, and evicts and announces k.
//  2. A node fetches the old value, and caches it.
//  3. Redis executes the command. Without a push, as with RequireBus, the old value stays cached.
func (r *Store) abandon(ctx context.Context, w keyWrite, wait func() error) error {
	ended := make(chan struct{})
	if w.ordered {
		r.Abandon([]string{w.key}, ended)
	}
	r.Work.More()
	go func() {
		defer r.Work.End()
		defer close(ended) // not before late, whose deletion would remove a later write
		w.late(wait())
		r.evictUnpushed(w.key)
		r.announceLater(w.key)
	}()
	return background.Cause(ctx)
}
