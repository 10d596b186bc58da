package topology

import "slices"

// A Layout says which primaries hold the keys of each slot. The outbox relay stores it as JSON, to resume the deletion
// of a prefix.
type Layout struct {
	Holders []Holder `json:"holders"`
	Unknown SlotSet  `json:"unknown"` // the slots that may have keys on a server that has not answered
}

// A Holder is a primary that may hold keys. Outside a cluster it owns all slots.
type Holder struct {
	Process  string  `json:"process"`         // identifies the server process, usually by its run ID
	Epoch    string  `json:"epoch,omitempty"` // the node's configuration epoch
	Owned    SlotSet `json:"owned"`
	Imported SlotSet `json:"imported"` // the slots whose keys are migrating to it
}

// Moved returns the slots whose keys may have changed servers between two layouts, so that a scan in between may have
// missed them. It leaves out a migration that both layouts show, because a scan of the owner and then the importer
// covers that.
func (l *Layout) Moved(later *Layout) *SlotSet {
	moved := l.Unknown
	moved.Merge(&later.Unknown)
	for _, pair := range [][2]*Layout{{l, later}, {later, l}} {
		for _, h := range pair[0].Holders {
			other, found := pair[1].Holder(h.Process)
			// A new configuration epoch means that an import has ended, so any slot may have left its owner and
			// returned.
			if found && other.Epoch != h.Epoch {
				return AllSlots()
			}
			moved.Merge(h.Owned.Without(&other.Owned))
			moved.Merge(h.Imported.Without(&other.Imported))
		}
	}
	return &moved
}

// Holder returns the holder with the given Process. If there is none, it returns a Holder without slots.
func (l *Layout) Holder(process string) (h Holder, found bool) {
	if i := slices.IndexFunc(l.Holders, func(h Holder) bool { return h.Process == process }); i >= 0 {
		return l.Holders[i], true
	}
	return Holder{}, false
}
