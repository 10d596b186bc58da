package dropin

import (
	"context"
	"slices"
	"sync"

	"github.com/go-nearcache/nearcache/internal/base/causal"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// Effects describe how commands that L1 does not answer affect the cache: the keys that they read or write, and whether
// they order later reads. The zero value has no effects.
type Effects struct {
	written, read []string // keys under the prefixes
	traits        Trait    // the union over all commands
	order         ordering // the union over all commands

	cause     Cause     // of the commands with the flag orders
	notExempt prefixSet // of all commands, because any of them makes EXEC synchronize
}

// An ordering is a set of flags that decide whether later reads must see all writes that preceded a command.
type ordering uint8

const (
	exempt    ordering = 1 << iota // all keys of the command are under Config.Exempt
	notExempt                      // the command has a key outside Config.Exempt, or no key
	orders                         // the command is not exempt, and is a lock, pop, script or the like
	commits                        // EXEC, which acts like a lock unless all commands before it are under Config.Exempt
)

// Add adds the effects of a command. Only Redis knows the key positions of every command. So each argument under a
// prefix counts as a key, unless PossibleKeys rules it out. exemptions is Config.Exempt.
func (e *Effects) Add(parts, prefixes []string, exemptions ...string) {
	e.add(parts, prefixes, exemptions, false)
}

func (e *Effects) add(parts, prefixes, exemptions []string, knownReadOnly bool) {
	if len(parts) == 0 {
		return
	}
	command := DescribeCommand(parts)
	e.traits |= command.Traits
	order := orderOf(command, parts, exemptions)
	e.order |= order
	keyPrefixes := prefixesOf(command, parts, prefixes, exemptions)
	e.notExempt.merge(keyPrefixes)
	if order&orders != 0 {
		e.cause.merge(Cause{command: command.Name, prefixes: keyPrefixes})
	}
	keys := &e.written
	if knownReadOnly || command.Is(ReadOnly) {
		keys = &e.read
	}
	for _, arg := range PossibleKeys(command, parts) {
		if lists.UnderOneOf(arg, prefixes) {
			*keys = append(*keys, arg)
		}
	}
}

// orderOf returns whether later reads must see all writes that preceded a command, as flags. A command is exempt from
// that rule only if it names keys, and all of them are under the exemptions.
func orderOf(command Command, parts, exemptions []string) ordering {
	switch command.Name {
	case "MULTI":
		return 0
	case "EXEC":
		return commits
	}
	if len(exemptions) > 0 {
		if keys := commandKeys(command, parts); len(keys) > 0 && allUnder(keys, exemptions) {
			return exempt
		}
	}
	if command.Is(Synchronizes) {
		return notExempt | orders
	}
	return notExempt
}

func allUnder(keys, prefixes []string) bool {
	return !slices.ContainsFunc(keys, func(key string) bool { return !lists.UnderOneOf(key, prefixes) })
}

func (e *Effects) merge(other Effects) {
	e.written = append(e.written, other.written...)
	e.read = append(e.read, other.read...)
	e.traits |= other.traits
	e.order |= other.order
	e.cause.merge(other.cause)
	e.notExempt.merge(other.notExempt)
}

// Keys returns the keys under the prefixes that the commands name. The slice may be shared.
func (e *Effects) Keys() []string {
	if len(e.written) == 0 {
		return e.read
	}
	return append(slices.Clip(e.written), e.read...)
}

// Writes reports whether a command may change a key under the prefixes.
func (e *Effects) Writes() bool { return len(e.written) > 0 || e.traits&Flushes != 0 }

// ReadsCachedKeys reports whether a command reads a key under the prefixes.
func (e *Effects) ReadsCachedKeys() bool { return len(e.read) > 0 }

// ReadsValues reports whether a command reads a key under the prefixes, or is of a kind that L1 caches.
func (e *Effects) ReadsValues() bool { return e.ReadsCachedKeys() || e.traits&Cacheable != 0 }

// Synchronizes reports whether later reads must see every write that preceded the commands.
func (e *Effects) Synchronizes() bool {
	allExempt := e.order&(exempt|notExempt) == exempt
	return e.order&orders != 0 || e.order&commits != 0 && !allExempt
}

// Cause says why the commands synchronize, if they do.
func (e *Effects) Cause() Cause {
	if e.order&commits != 0 {
		return Cause{command: "EXEC", prefixes: e.notExempt}
	}
	return e.cause
}

// Opaque reports whether the commands can change the reply to a later read in the same pipeline, whatever its key.
func (e *Effects) Opaque() bool {
	return e.Synchronizes() || e.traits&(Stateful|Flushes) != 0
}

// Plain reports whether the commands are ordinary reads and writes: none can block, synchronize, change the
// connection's state or flush. It ignores Config.Exempt.
func (e *Effects) Plain() bool {
	return e.traits&(Synchronizes|Stateful|Flushes) == 0
}

// Before must be called before commands are sent. It first sends the pending deletions of their keys, and evicts the
// keys that they write. Otherwise a read could return a deleted value. A write also waits for the unfinished writes of
// the typed caches, which could undo it.
// After an error, the commands should not be sent.
func (c *Cache) Before(ctx context.Context, e *Effects) error {
	loadcall.InputsOf(ctx).Refuse("", Uncached)
	return c.prepare(ctx, e)
}

// prepare is Before, except that a derived value that sends the commands can still be cached.
func (c *Cache) prepare(ctx context.Context, e *Effects) (err error) {
	if c.remote.HasUnfinished() {
		err = reply.FirstError(c.remote.AwaitTurn(ctx, e.written...)...)
		if err == nil {
			err = c.SendPending(ctx, e.read)
		}
	}
	if e.Writes() {
		causal.NoteWrite(ctx)
		c.evict(e)
	}
	return err
}

// SendPending delivers the pending deletions of keys that are about to be read. If the ACL denies that, the reads
// return what Redis holds.
func (c *Cache) SendPending(ctx context.Context, keys []string) error {
	err := c.remote.SendPending(ctx, keys...)
	if reply.IsNetworkError(err) {
		return err
	}
	return nil
}

// After evicts the written keys again, and keeps L1 from returning older data than the commands have read. If a command
// synchronizes, as a lock does, later reads see every earlier write. Call it when the commands have returned, even with
// an error, and before the program sees the replies.
func (c *Cache) After(e *Effects) {
	c.evict(e)
	for _, key := range e.read {
		c.observe(key)
	}
	if e.Synchronizes() {
		c.Synchronize(e.Cause())
	}
}

func (c *Cache) evict(e *Effects) {
	if e.traits&Flushes != 0 {
		c.config.FlushLocal(servers.FlushManual)
	}
	for _, key := range e.written {
		c.remote.Caches.Forget(key)
	}
}

// A Transaction collects the effects of the commands after MULTI on one connection. They take effect at EXEC, which
// itself names no key.
type Transaction struct {
	mu     sync.Mutex
	open   bool
	queued Effects
}

// Pass adds e, the effects of the named command, to all. If the command ends a transaction, as EXEC does, Pass also
// adds the effects of the queued commands.
func (t *Transaction) Pass(name string, e Effects, all *Effects) {
	t.mu.Lock()
	defer t.mu.Unlock()
	all.merge(e)
	switch CommandNamed(name).Name {
	case "MULTI":
		t.open = true
	// EXEC reveals whether a watched key has changed. So EXEC acts like a lock if a watched key is outside
	// Config.Exempt.
	case "WATCH":
		t.queued.order |= e.order & notExempt
	case "EXEC", "DISCARD", "RESET":
		all.merge(t.queued)
		t.open, t.queued = false, Effects{}
	default:
		if t.open {
			t.queued.merge(e)
		}
	}
}

// IsOpen reports whether Redis would queue the next command.
func (t *Transaction) IsOpen() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.open
}

// ReadOf returns the effects of a command that only reads these keys, which are under the prefixes.
func ReadOf(keys []string) *Effects { return &Effects{read: keys} }

// AddEffects adds a command to e. readOnly means that the caller has marked the command as a read.
func (c *Cache) AddEffects(e *Effects, parts []string, readOnly bool) {
	e.add(parts, c.Prefixes(), c.config.Exempt, readOnly)
}
