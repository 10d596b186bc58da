package topology

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/resp"
	"github.com/go-nearcache/nearcache/tracking"
)

// A SlotSet is a bitmap of cluster slots.
type SlotSet [tracking.Slots / 64]uint64

// Add adds the slots from first to last, inclusive.
func (s *SlotSet) Add(first, last int) {
	for slot := first; slot <= last; slot++ {
		s[slot/64] |= 1 << (slot % 64)
	}
}

// Merge adds the slots of another set.
func (s *SlotSet) Merge(other *SlotSet) {
	for i, word := range other {
		s[i] |= word
	}
}

// Has reports whether the set has a slot.
func (s *SlotSet) Has(slot int) bool { return s[slot/64]&(1<<(slot%64)) != 0 }

// Full reports whether the set has every slot.
func (s *SlotSet) Full() bool {
	return !slices.ContainsFunc(s[:], func(word uint64) bool { return ^word != 0 })
}

// Contains reports whether the set has every slot of another set.
func (s *SlotSet) Contains(other *SlotSet) bool {
	merged := *s
	merged.Merge(other)
	return merged == *s
}

// Empty reports whether the set has no slot.
func (s *SlotSet) Empty() bool { return *s == SlotSet{} }

// Without returns a new set with the slots of s that are not in other.
func (s *SlotSet) Without(other *SlotSet) *SlotSet {
	rest := *s
	for i, word := range other {
		rest[i] &^= word
	}
	return &rest
}

// Overlaps reports whether two sets share a slot.
func (s *SlotSet) Overlaps(other *SlotSet) bool { return *s.Without(other) != *s }

// AllSlots returns a set of every slot.
func AllSlots() *SlotSet {
	all := new(SlotSet)
	for i := range all {
		all[i] = ^uint64(0)
	}
	return all
}

// OwnSlots returns the slots of the node that has reported a topology.
func OwnSlots(view tracking.Topology) *SlotSet {
	owned := new(SlotSet)
	for _, r := range view.Slots {
		if r.Primary.ID == view.Self {
			owned.Add(r.First, r.Last)
		}
	}
	return owned
}

// AskSlots asks a cluster node which slots it owns. The set is empty if another node has taken its address.
func AskSlots(ctx context.Context, redis rueidis.Client, node tracking.Node) (*SlotSet, error) {
	answer, err := listSlots(ctx, redis, false) // the addresses do not matter
	if err != nil {
		return nil, err
	}
	ranges, err := resp.ParseSlots(answer, node.Address)
	owned := new(SlotSet)
	for _, r := range ranges {
		if r.Primary.ID == node.ID {
			owned.Add(r.First, r.Last)
		}
	}
	return owned, err
}

// StableSlots asks one cluster node for the slots that it owns and that are not migrating. The zero value is ready.
type StableSlots struct{ nodesRefused atomic.Bool }

// Ask returns the stable slots. Once the node has refused CLUSTER NODES, all its slots count as stable.
func (s *StableSlots) Ask(ctx context.Context, redis rueidis.Client, node tracking.Node) (*SlotSet, error) {
	if s.nodesRefused.Load() {
		return AskSlots(ctx, redis, node)
	}
	report, err := AskNodes(ctx, redis, node)
	if reply.IsRefusal(err) {
		unsupported := reply.IsDenied(err) || reply.Is(err, reply.UnknownCommand)
		s.nodesRefused.Store(unsupported)
		return AskSlots(ctx, redis, node)
	}
	if err != nil {
		return nil, err
	}
	stable := &report.Owned
	for _, migrating := range report.Targets {
		stable = stable.Without(migrating)
	}
	return stable, nil
}
