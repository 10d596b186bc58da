package adapter

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/internal/cache/wrote"
)

// Effects are what commands that bypass L1 mean for it. The zero value has none.
type Effects struct{ effects dropin.Effects }

// Add adds a command, whose name may be in any case.
func (e *Effects) Add(parts, prefixes []string) { e.effects.Add(parts, prefixes) }

// AddExempting is Add for a client with [Cache.UnorderedPrefixes]. The parts must include all keys under those, and the number of keys if the command has one.
func (e *Effects) AddExempting(parts, prefixes, unordered []string) {
	e.effects.Add(parts, prefixes, unordered...)
}

// Keys returns the keys under the prefixes that the commands name. The slice may be shared.
func (e *Effects) Keys() []string { return e.effects.Keys() }

// Writes reports whether a command may change a key under the prefixes.
func (e *Effects) Writes() bool { return e.effects.Writes() }

// ReadsCachedKeys reports whether a command reads a key under the prefixes.
func (e *Effects) ReadsCachedKeys() bool { return e.effects.ReadsCachedKeys() }

// ReadsValues reports whether a command reads a key under the prefixes, or is of a kind that L1 caches.
func (e *Effects) ReadsValues() bool { return e.effects.ReadsValues() }

// Synchronizes reports whether later reads must see every write that preceded the commands.
func (e *Effects) Synchronizes() bool { return e.effects.Synchronizes() }

// Opaque reports whether the commands can change the reply to a later read in the same pipeline, whatever its key.
func (e *Effects) Opaque() bool { return e.effects.Opaque() }

// Plain reports whether the commands neither are opaque nor can block, whatever is exempt from ordering.
func (e *Effects) Plain() bool { return e.effects.Plain() }

// NoteWrites tells the context's session if the commands write. It is for a server without a [Cache], whose Before does the same.
func (e *Effects) NoteWrites(ctx context.Context) {
	if e.effects.Writes() {
		wrote.Note(ctx)
	}
}

// Before must be called before commands are sent. It may wait for pending deletions, for at most Options.RemoteTimeout.
func (c Cache) Before(ctx context.Context, e *Effects) { c.client.BeforeBriefly(ctx, &e.effects) }

// After must be called when commands have returned, with or without an error, and before their caller sees the replies.
func (c Cache) After(e *Effects) { c.client.After(&e.effects) }

// Evict evicts the keys that commands of another cache's client have written. It does not order later reads.
func (c Cache) Evict(e *Effects) { c.client.Evict(&e.effects) }

// Synchronize makes later reads see every write that Redis has executed so far, unless Options.UnorderedReads is set.
func (c Cache) Synchronize() { c.client.Synchronize() }

// A Transaction follows MULTI on one connection. The zero value is outside a transaction.
type Transaction struct{ transaction dropin.Transaction }

// Pass adds the effects e of the command with this name to all. For EXEC it also adds those of the queued commands.
func (t *Transaction) Pass(name string, e Effects, all *Effects) {
	t.transaction.Pass(name, e.effects, &all.effects)
}
