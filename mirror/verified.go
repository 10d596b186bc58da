package mirror

import (
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/wire/topology"
	"github.com/go-nearcache/nearcache/tracking"
)

// A derived value is cached only if its inputs are current, and a scan can take minutes. But one key is current long
// before that. It is verified once the mirror has read it, and until its slot loses an invalidation.

const (
	// verification.requested takes up to a quarter of Config.MaxBytes, or 1 MiB if that is more.
	requestedShare, minRequestedBytes = 4, 1 << 20

	// maxRequestBacklog leaves most of the backlog to changed keys, because a full backlog restarts the scan.
	maxRequestBacklog = minBacklog / 2
)

// A verification records the keys that were queued since a scan began. It outlasts a failed scan. mirror.mu guards it.
type verification struct {
	slots  topology.SlotSet // the scan's slots that have lost no invalidation since
	reread bool             // the scan has queued all keys of the copy

	requested      map[string]bool // the keys that were queued for computations, mostly absent ones
	requestedBytes int64
}

// The caller of each method below holds mu.

// isVerified reports whether a key is current, although the scan of its slot is unfinished.
func (m *mirror) isVerified(key string) bool {
	return m.canVerify(key) && m.wasQueued(key) && m.marks[key] == nil
}

func (m *mirror) canVerify(key string) bool {
	c := &m.coverage
	return key != "" && c.live && !c.covers(key) && c.verification.slots.Has(tracking.Slot(c.prefix, key))
}

func (m *mirror) wasQueued(key string) bool {
	v := &m.coverage.verification
	return v.requested[key] || v.reread && m.table.find(key) != nil
}

// verifySoon queues a key for the scan's next step. The scan itself would prove a key's absence only at its end.
func (m *mirror) verifySoon(key string) {
	if !m.canVerify(key) || m.wasQueued(key) || m.backlog > maxRequestBacklog {
		return
	}
	v := &m.coverage.verification
	if v.requestedBytes > max(m.maxBytes/requestedShare, minRequestedBytes) {
		v.requested, v.requestedBytes = nil, 0 // computations request the busy keys again
	}
	lists.Put(&v.requested, strings.Clone(key), true)
	v.requestedBytes += int64(len(key)) + overhead
	m.enqueue(key, m.mark(key))
}
