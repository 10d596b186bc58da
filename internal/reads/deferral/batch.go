package deferral

import (
	"cmp"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// A batch holds the distinct names of one target, in the order of their first mention.
type batch struct {
	target   Target
	names    []string
	indexes  map[string]int // of each name, in names and spans
	spans    []span
	mentions int
}

// A span has the positions of a name's first and last mention, among all mentions of its batch.
type span struct{ first, last int }

// add records one mention of a name, and reports whether it is the first.
func (b *batch) add(name string) (isNew bool) {
	b.mentions++
	if i, known := b.indexes[name]; known {
		b.spans[i].last = b.mentions
		return false
	}
	name = strings.Clone(name) // the caller may reuse the memory
	lists.Put(&b.indexes, name, len(b.names))
	b.names = append(b.names, name)
	b.spans = append(b.spans, span{b.mentions, b.mentions})
	return true
}

func (b *batch) has(name string) bool {
	_, known := b.indexes[name]
	return known
}

// inOrder returns the names to send. A large batch takes several commands, between which a reader can rebuild a result
// from an input that is still old. So it also sends a name at its last mention, if the target allows that.
// A target allows that if its cache has a loader.
func (b *batch) inOrder() []string {
	if len(b.names) <= send.MaxBatchKeys || b.mentions == len(b.names) {
		return b.names
	}
	type mention struct {
		position int
		name     string
	}
	sent := make([]mention, 0, len(b.names))
	for i, name := range b.names {
		at := b.spans[i]
		sent = append(sent, mention{at.first, name})
		areApart := at.last > at.first+1
		if areApart && b.target.MaySendTwice(name) {
			sent = append(sent, mention{at.last, name})
		}
	}
	slices.SortFunc(sent, func(x, y mention) int { return cmp.Compare(x.position, y.position) })
	return lists.Map(sent, func(m mention) string { return m.name })
}
