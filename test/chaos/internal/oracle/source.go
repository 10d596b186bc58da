package oracle

import (
	"fmt"
	"sync"
	"sync/atomic"
)

// A Source is a source of truth, a database say, that writers change before they tell the caches of it in one way or another. It judges
// two promises that have no bound in the middle of faults: every node reads the last commit soon after the last fault (SourceReached), and
// having read it, never returns to an older one (NoOlderCommit).
type Source struct {
	items       []sourceItem
	onViolation func(Violation)

	commits, compared atomic.Uint64
	unreached, older  atomic.Uint64
}

// A sourceItem knows the commits that may still be read.
type sourceItem struct {
	mu      sync.Mutex
	current uint64
	since   map[uint64]struct{} // the commit that all nodes had read when they were last compared, and those after it
	reached Instant             // when that was
	behind  bool                // some node did not read the last commit
}

// NewSource returns a source of so many items, none of which exists: they hold version 0. onViolation is as Options.OnViolation.
func NewSource(items int, onViolation func(Violation)) *Source {
	s := &Source{items: make([]sourceItem, items), onViolation: onViolation}
	for i := range s.items {
		s.items[i].since = map[uint64]struct{}{0: {}}
		s.items[i].reached = never
	}
	return s
}

// Commit changes an item. Versions of an item must differ from each other; their order is that of the calls.
func (s *Source) Commit(item int, version uint64) {
	i := &s.items[item]
	i.mu.Lock()
	defer i.mu.Unlock()
	i.current = version
	i.since[version] = struct{}{}
	s.commits.Add(1)
}

// Current returns what an item holds.
func (s *Source) Current(item int) uint64 {
	i := &s.items[item]
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.current
}

// Compare judges what a node read when nobody had changed the item for the time that the cache may take. what names the cache.
func (s *Source) Compare(node, item int, what string, version uint64) Rule {
	s.compared.Add(1)
	i := &s.items[item]
	i.mu.Lock()
	current := i.current
	i.behind = i.behind || version != current
	i.mu.Unlock()
	if version == current {
		return Kept
	}
	s.unreached.Add(1)
	s.report(SourceReached, node, item, fmt.Sprintf("%s: nobody changes item %d, whose last commit is %d, and node %d reads %d", what, item, current, node, version))
	return SourceReached
}

// Reached says that all nodes have been compared. From now on no read may return what is older than a commit that all of them had read.
func (s *Source) Reached() {
	for n := range s.items {
		i := &s.items[n]
		i.mu.Lock()
		if i.behind {
			i.behind, i.reached = false, never
		} else {
			i.since, i.reached = map[uint64]struct{}{i.current: {}}, Now()
		}
		i.mu.Unlock()
	}
}

// Read judges any other read, which began at began.
func (s *Source) Read(node, item int, what string, version uint64, began Instant) Rule {
	i := &s.items[item]
	i.mu.Lock()
	_, known := i.since[version]
	older := !known && began > i.reached
	current := i.current
	i.mu.Unlock()
	if !older {
		return Kept
	}
	s.older.Add(1)
	s.report(NoOlderCommit, node, item, fmt.Sprintf("%s: node %d reads commit %d of item %d, and had read a later one; the last is %d", what, node, version, item, current))
	return NoOlderCommit
}

func (s *Source) report(rule Rule, node, item int, detail string) {
	if s.onViolation != nil {
		now := Now()
		s.onViolation(Violation{Rule: rule, Detail: detail, Read: Read{Node: node, Key: item, Began: now, Ended: now, NotBefore: now}})
	}
}

// SourceCounts is what a Source has done so far.
type SourceCounts struct {
	Commits   uint64
	Compared  uint64 // reads of Compare
	Unreached uint64 // violations of SourceReached
	Older     uint64 // violations of NoOlderCommit
}

// Counts returns what the source has counted.
func (s *Source) Counts() SourceCounts {
	return SourceCounts{Commits: s.commits.Load(), Compared: s.compared.Load(), Unreached: s.unreached.Load(), Older: s.older.Load()}
}
