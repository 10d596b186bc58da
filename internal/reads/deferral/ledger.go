package deferral

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A ledger holds the names that one call of DeferInvalidations must invalidate.
type ledger struct {
	nestedUnfinished atomic.Bool // a scope inside this one has ended with unfinished invalidations
	inTransaction    bool        // the call began inside a transaction, whose commit may follow its end

	mu        sync.Mutex
	stage     stage
	cancelled bool     // a name came with a context that had ended, so its write may commit late
	batches   []*batch // in the order of their first name
	byTarget  map[Target]*batch
	marked    []Slot
	atEnd     []*batch // see Scope.RecordAtEnd
}

type stage uint8

const (
	recording  stage = iota
	delivering       // reads still bypass the names, because the caches may hold their old values
	delivered        // the ledger is empty, so a context that outlives its transaction keeps nothing alive
)

// add records at least one name, and marks their slots. It reports false if the ledger no longer records.
func (l *ledger) add(target Target, names []string, cancelled bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stage != recording {
		return false
	}
	l.cancelled = l.cancelled || cancelled
	l.addLocked(target, names)
	return true
}

func (l *ledger) addLocked(target Target, names []string) {
	b, markedBefore := l.batchOf(target), len(l.marked)
	for _, name := range names {
		if b.add(name) {
			l.marked = target.AppendSlots(l.marked, name)
		}
	}
	mark(l.marked[markedBefore:], 1)
}

// addAtEnd keeps at least one name for stopRecording.
func (l *ledger) addAtEnd(target Target, names []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stage != recording {
		return
	}
	i := slices.IndexFunc(l.atEnd, func(b *batch) bool { return b.target == target })
	if i < 0 {
		i = len(l.atEnd)
		l.atEnd = append(l.atEnd, &batch{target: target})
	}
	for _, name := range names {
		l.atEnd[i].add(name)
	}
}

// batchOf returns the batch of a target, which it adds if necessary. The caller holds the lock.
func (l *ledger) batchOf(target Target) *batch {
	if b := l.byTarget[target]; b != nil {
		return b
	}
	b := &batch{target: target}
	lists.Put(&l.byTarget, target, b)
	l.batches = append(l.batches, b)
	if len(l.batches) == 1 {
		marks.ledgers.Add(1)
	}
	return b
}

func (l *ledger) has(target Target, name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.byTarget[target]
	return b != nil && b.has(name)
}

func (l *ledger) isRecording() bool { return l.isAt(recording) }
func (l *ledger) isDelivered() bool { return l.isAt(delivered) }

func (l *ledger) isAt(s stage) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stage == s
}

// stopRecording returns the batches, which no longer change. Call release after their delivery.
func (l *ledger) stopRecording() (batches []*batch, cancelled bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range l.atEnd {
		l.addLocked(b.target, b.names)
	}
	l.stage = delivering
	l.atEnd = nil
	return l.batches, l.cancelled
}

// release drops the names and their marks.
func (l *ledger) release() {
	l.mu.Lock()
	defer l.mu.Unlock()
	mark(l.marked, -1)
	if len(l.batches) > 0 {
		marks.ledgers.Add(-1)
	}
	l.stage = delivered
	l.batches, l.byTarget, l.marked = nil, nil, nil
}
