package adapter

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/internal/cache/wrote"
)

// Effects describe how commands that go directly to Redis affect L1: which keys they read or write, and whether later
// reads must see every earlier write, as after taking a lock. The zero value has no effects.
type Effects struct{ effects dropin.Effects }

// Add adds the effects of a command. The command's name is case-insensitive.
func (e *Effects) Add(parts, prefixes []string) { e.effects.Add(parts, prefixes) }

// AddExempting is Add for a client with [Cache.UnorderedPrefixes]. parts must include every key under those prefixes,
// and the numkeys argument if the command has one.
func (e *Effects) AddExempting(parts, prefixes, unordered []string) {
	e.effects.Add(parts, prefixes, unordered...)
}

// Keys returns the commands' keys that are under the cached prefixes. The slice may be shared.
func (e *Effects) Keys() []string { return e.effects.Keys() }

// Writes reports whether a command may change a key under the cached prefixes.
func (e *Effects) Writes() bool { return e.effects.Writes() }

// ReadsCachedKeys reports whether a command reads a key under the cached prefixes.
func (e *Effects) ReadsCachedKeys() bool { return e.effects.ReadsCachedKeys() }

// ReadsValues reports whether a command reads a key under the cached prefixes, or is of a kind that L1 caches.
func (e *Effects) ReadsValues() bool { return e.effects.ReadsValues() }

// Synchronizes reports whether later reads must see every write that preceded the commands, as after a SETNX that takes
// a lock.
func (e *Effects) Synchronizes() bool { return e.effects.Synchronizes() }

// Opaque reports whether the commands can change the reply to a later read of any key in the same pipeline, as SELECT,
// FLUSHDB, a script or a lock can.
func (e *Effects) Opaque() bool { return e.effects.Opaque() }

// Plain reports whether no command can block or is opaque (see [Effects.Opaque]). It ignores the exemptions of
// Options.UnorderedPrefixes.
func (e *Effects) Plain() bool { return e.effects.Plain() }

// NoteWrites tells the context's session, if any, that the commands write. Use it for a server that has no [Cache].
// Otherwise [Cache.Before] does the same.
func (e *Effects) NoteWrites(ctx context.Context) {
	if e.effects.Writes() {
		wrote.Note(ctx)
	}
}

// Before must be called before commands are sent. It may wait for pending deletions of their keys, for at most
// Options.RemoteTimeout.
func (c Cache) Before(ctx context.Context, e *Effects) { c.client.BeforeBriefly(ctx, &e.effects) }

// After must be called when commands have returned, with or without an error, and before their caller sees the replies.
// It evicts the written keys from L1. If a command synchronizes, as a lock does, later reads see every earlier write.
func (c Cache) After(e *Effects) { c.client.After(&e.effects) }

// Evict evicts keys from this Cache that a go-redis client of another Cache has written. Unlike After, it does nothing
// for the commands' reads and locks.
func (c Cache) Evict(e *Effects) { c.client.Evict(&e.effects) }

// Synchronize makes later reads see every write that Redis has executed so far, unless Options.UnorderedReads is set.
func (c Cache) Synchronize() { c.SynchronizeFor(Cause{}) }

// SynchronizeFor is Synchronize with a cause, which the warning about lost hits names.
func (c Cache) SynchronizeFor(cause Cause) { c.client.Synchronize(cause.cause) }

// A Cause is a command or a message that orders later reads. The zero value is an unknown cause.
type Cause struct{ cause dropin.Cause }

// Cause says why the commands synchronize, if they do.
func (e *Effects) Cause() Cause { return Cause{e.effects.Cause()} }

// MessageCause returns the Cause for a Pub/Sub message. The channel is "" if it is unknown.
func (c Cache) MessageCause(channel string) Cause { return Cause{c.client.MessageCause(channel)} }

// A Transaction collects the effects of the commands that are queued after MULTI on one connection, because Redis runs
// them only at EXEC. The zero value is outside a transaction.
type Transaction struct{ transaction dropin.Transaction }

// Pass adds e, the effects of the command called name, to all. If the command ends a transaction, as EXEC does, Pass
// also adds the effects of the queued commands.
func (t *Transaction) Pass(name string, e Effects, all *Effects) {
	t.transaction.Pass(name, e.effects, &all.effects)
}
