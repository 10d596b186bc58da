package loadcall

import "math/bits"

// A draw holds the lots of tickets. A ticket has one for each reader, or a hot key would wait as long as a cold one.
//
// The lots are rounded up to a power of two, whose exponent is the ticket's rank. So neither the number of tickets nor
// that of their readers makes a step slower.
type draw struct {
	byRank [][]*Ticket
	lots   uint64
}

func rankOf(readers int) int { return bits.Len(uint(max(readers, 1) - 1)) }

func (d *draw) add(t *Ticket) {
	for len(d.byRank) <= t.rank {
		d.byRank = append(d.byRank, nil)
	}
	t.drawPlace = len(d.byRank[t.rank])
	d.byRank[t.rank] = append(d.byRank[t.rank], t)
	d.lots += t.lots()
}

func (d *draw) remove(t *Ticket) {
	tickets := d.byRank[t.rank]
	last := len(tickets) - 1
	tickets[last].drawPlace = t.drawPlace
	tickets[t.drawPlace] = tickets[last]
	tickets[last] = nil
	d.byRank[t.rank] = tickets[:last]
	d.lots -= t.lots()
	if d.lots == 0 {
		d.byRank = nil // frees the memory of a long queue
	}
}

// ownerOf returns the ticket of a lot, which must be below d.lots.
func (d *draw) ownerOf(lot uint64) *Ticket {
	for rank := 0; ; rank++ {
		tickets := d.byRank[rank]
		lots := uint64(len(tickets)) << rank
		if lot < lots {
			return tickets[lot>>rank]
		}
		lot -= lots
	}
}
