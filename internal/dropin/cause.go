package dropin

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A Cause says what has raised the barrier, for the warning about lost hits. The zero value is an unknown cause.
type Cause struct {
	command  string
	prefixes prefixSet // what Config.Exempt lacks to exempt the command
}

func (c *Cause) merge(other Cause) {
	c.command = cmp.Or(c.command, other.command)
	c.prefixes.merge(other.prefixes)
}

// MessageCause returns the Cause for a Pub/Sub message. The channel is "" if it is unknown.
func (c *Cache) MessageCause(channel string) Cause {
	return Cause{command: "message", prefixes: prefixSet{prefixOf(channel, c.Prefixes())}}
}

// A prefixSet holds the first few distinct prefixes, without an allocation. Unused elements are empty.
type prefixSet [4]string

func (s *prefixSet) add(prefix string) {
	if prefix == "" || slices.Contains(s[:], prefix) {
		return
	}
	if free := slices.Index(s[:], ""); free >= 0 {
		s[free] = prefix
	}
}

func (s *prefixSet) merge(other prefixSet) {
	for _, prefix := range other {
		s.add(prefix)
	}
}

// prefixesOf returns the prefixes of a command's keys that are outside the exemptions.
func prefixesOf(command Command, parts, tracked, exemptions []string) (set prefixSet) {
	if command.Is(NoKeys | Stateful) {
		return set
	}
	keys := commandKeys(command, parts)
	if mayIncludeValues := len(keys) == len(parts)-1; mayIncludeValues {
		keys = keys[:min(1, len(keys))]
	}
	for _, key := range keys {
		if !lists.UnderOneOf(key, exemptions) {
			set.add(prefixOf(key, tracked))
		}
	}
	return set
}

const maxLoggedPrefix = 64 // bytes

// prefixOf returns the beginning of a key up to its first separator, or "". It never returns the whole key, which may
// hold a token. It goes on past a namespace of the tracked prefixes: beside "app:user:", "app:rate:7" has "app:rate:".
func prefixOf(key string, tracked []string) (prefix string) {
	head := key[:min(max(len(key)-1, 0), maxLoggedPrefix)]
	separators := ":"
	if !strings.Contains(head, ":") {
		separators = "/|#._-"
	}
	extendsPrefix := func(other string) bool { return len(other) > len(prefix) && strings.HasPrefix(other, prefix) }
	for prefix == "" || slices.ContainsFunc(tracked, extendsPrefix) {
		next := strings.IndexAny(head[len(prefix):], separators)
		if next < 0 {
			break
		}
		prefix = head[:len(prefix)+next+1]
	}
	return prefix
}

// A tally counts names. The counts are pointers, because an assignment would store the caller's string as the key.
type tally map[string]*int

func (t tally) add(name string) {
	if count := t[name]; count != nil {
		*count++
	} else if name != "" {
		t[strings.Clone(name)] = new(1) // the caller may reuse the bytes of its key
	}
}

// frequent returns the names that have at least this count, the most frequent first.
func (t tally) frequent(least int) []string {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(t)), func(name string) bool { return *t[name] < least })
	slices.SortStableFunc(names, func(a, b string) int { return *t[b] - *t[a] })
	return names
}

// A causeTally counts the commands and the prefixes of causes. The zero value is empty.
type causeTally struct {
	total              int
	commands, prefixes tally
}

func (t *causeTally) add(cause Cause) {
	if t.total == 0 {
		t.commands, t.prefixes = make(tally), make(tally)
	}
	t.total++
	t.commands.add(cause.command)
	for _, prefix := range cause.prefixes {
		t.prefixes.add(prefix)
	}
}

// attributes describes the frequent causes. A rare prefix costs few hits, and may be an ID, as in "42:lock".
func (t *causeTally) attributes() []slog.Attr {
	least := t.total / 8
	return []slog.Attr{
		slog.Any("commands", t.commands.frequent(least)),
		slog.Any("prefixes", t.prefixes.frequent(least)),
	}
}
