package l2

import "github.com/go-nearcache/nearcache/internal/redis/topology"

// progress is how far the sweep of a pending prefix has come. With one shard down, each attempt would otherwise empty
// the healthy shards again. Undelivered.mu guards it.
type progress struct {
	swept     topology.SlotSet // the prefix is no longer pending there
	restarted int              // the version at which all slots were last queued
	queued    map[int]int      // by slot: the version at which one of its keys was last queued
}

// sweptSlots returns the slots in which a pending prefix has been deleted.
func (u *Undelivered) sweptSlots(prefix string) (swept topology.SlotSet) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if p := u.prefixes[prefix]; p != nil {
		swept = p.swept
	}
	return swept
}

// noteSwept records the slots that an attempt has covered, except those that were queued again after its version.
func (u *Undelivered) noteSwept(prefix string, version int, covered *topology.SlotSet) {
	u.mu.Lock()
	defer u.mu.Unlock()
	p := u.prefixes[prefix]
	if p == nil || p.restarted > version {
		return
	}
	var again topology.SlotSet
	for slot, queued := range p.queued {
		if queued > version {
			again.Add(slot, slot)
		}
	}
	p.swept.Merge(covered.Without(&again))
}
