package postgres

import "slices"

// mostFloors limits how many floors a cursor remembers. Older rows have the floor 0.
const mostFloors = 4096

// A floor says that a transaction with a row ID higher than above has no row ID up to lowest.
//
// Floors keep the search for a transaction's earlier rows short. Without them, every row above a long backlog would be
// early (see order.go), and every relay would deliver it again until the backlog is gone.
type floor struct{ above, lowest int64 }

// floors holds the floors of a cursor's latest checks, in ascending order.
type floors []floor

// add appends a floor, unless the previous one implies it.
func (f *floors) add(next floor) {
	if next.lowest > f.under(next.above+1) {
		*f = append((*f)[max(len(*f)+1-mostFloors, 0):], next)
	}
}

// under returns an ID below all rows of each transaction that has a row with this ID or a higher one.
func (f *floors) under(id int64) int64 {
	for _, known := range slices.Backward(*f) {
		if known.above < id {
			return known.lowest
		}
	}
	return 0
}
