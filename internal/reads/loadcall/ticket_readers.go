package loadcall

import (
	"container/list"
	"sync"

	"github.com/go-nearcache/nearcache/localcache"
)

// A queue needs two facts about a ticket's readers: how many there are, and when one gives up. ReaderCounts reports
// both to the ticket of the reader's key, and to the tickets of the nested loads that the key's loader waits for.

// Follow connects a ticket with the readers of its keys until its Release. outer is the loader call whose read needs the
// slot, or nil. The ticket must have Waited. Follow cancels an orphan that holds the only slot.
func (t *Ticket) Follow(readers *ReaderCounts, keys []localcache.Key, outer *Call) {
	t.unfollow = append(t.unfollow, readers.addTicket(t, keys))
	for ; outer != nil; outer = outer.parent {
		t.unfollow = append(t.unfollow, outer.nested.add(t))
	}
}

func (t *Ticket) stopFollowing() {
	if !t.Waited() {
		return
	}
	for _, unfollow := range t.unfollow {
		unfollow()
	}
	t.unfollow = nil
}

// addTicket makes t the ticket of those keys that have none. One ticket is enough, because the key's other flights
// share its load. Even without keys, change enforces the limit of orphans, which a waiting ticket can lower.
func (rc *ReaderCounts) addTicket(t *Ticket, keys []localcache.Key) (remove func()) {
	rc.change(keys, func(counts *keyCounts) {
		if counts.ticket == nil {
			counts.ticket = t
			t.raise(rankOf(counts.waiting))
		}
	})
	return func() {
		rc.change(keys, func(counts *keyCounts) {
			if counts.ticket == t {
				counts.ticket = nil
			}
		})
	}
}

// raiseTickets gives the tickets that a key's readers wait for the lots of those readers.
func (counts *keyCounts) raiseTickets() {
	rank := rankOf(counts.waiting)
	counts.ticket.raise(rank)
	for _, c := range counts.calls {
		c.nested.raise(rank)
	}
}

// giveUp tells the queues that a reader leaves without the results of some keys. It reports whether slots are scarce:
// loads of this cache wait for one, or a nested load for those keys has had to.
func (rc *ReaderCounts) giveUp(keys []localcache.Key) (scarce bool) {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	for _, key := range keys {
		scarce = rc.byKey[key].lose() || scarce
	}
	return scarce || rc.shedder.slots.Queued() > 0
}

// lose is giveUp for one key. It reports whether a nested load has had to wait.
func (counts *keyCounts) lose() (nestedWaited bool) {
	counts.ticket.Lose()
	for _, c := range counts.calls {
		if nested := c.nested.oldest(); nested != nil {
			nested.Lose()
			nestedWaited = true
		}
	}
	return nestedWaited
}

// nestedTickets are the tickets of a loader call's nested loads that have found no free slot.
type nestedTickets struct {
	mu      sync.Mutex
	rank    int        // for the most readers that the call has had at once
	tickets *list.List // of *Ticket, oldest first; nil in most calls

	passed map[*ticketQueue]int64 // the most loads that a released ticket has passed
}

func (n *nestedTickets) add(t *Ticket) (remove func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.tickets == nil {
		n.tickets = list.New()
		n.passed = make(map[*ticketQueue]int64)
	}
	place := n.tickets.PushBack(t)
	t.raise(n.rank)
	t.comeAfter(n.passed[t.queue()])
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.tickets.Remove(place)
		n.passed[t.queue()] = max(n.passed[t.queue()], t.passed)
	}
}

func (n *nestedTickets) raise(rank int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if rank <= n.rank {
		return
	}
	n.rank = rank
	if n.tickets == nil {
		return
	}
	for place := n.tickets.Front(); place != nil; place = place.Next() {
		ticketAt(place).raise(rank)
	}
}

// oldest returns the ticket that has held up the call for longest, or nil.
func (n *nestedTickets) oldest() *Ticket {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.tickets == nil || n.tickets.Len() == 0 {
		return nil
	}
	return ticketAt(n.tickets.Front())
}
