package postgres

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// Transactions draw IDs, prepare and commit in a random order, also between the cursor's reads of the sequence and of
// the locks. One of them stays open for thousands of checks, and the IDs go back once.
func TestFloorLiesBelowAllRowsOfATransaction(t *testing.T) {
	type transaction struct {
		writer
		ids []int64
	}
	const checks, restoredAt = 12 * mostFloors, 11 * mostFloors
	random := rand.New(rand.NewPCG(1, 0))
	var c cursor
	var last, incarnation int64
	var open, committed []*transaction
	write := func(keepsFirstOpen bool) {
		if len(open) < 3 {
			open = append(open, &transaction{writer: writer{Name: fmt.Sprint(random.Uint64())}})
		}
		i, action := random.IntN(len(open)), random.IntN(6)
		mayEnd := i > 0 || !keepsFirstOpen
		switch {
		case action < 2 && mayEnd:
			committed = append(committed, open[i])
			open = slices.Delete(open, i, i+1)
		case action == 2 && mayEnd:
			open[i].writer = writer{open[i].Name + " prepared", true}
		case !open[i].Prepared:
			last++
			open[i].ids = append(open[i].ids, last)
		}
	}
	var rows, nearFloors, mostKnown int
	verify := func(tx *transaction) {
		for _, id := range tx.ids[max(len(tx.ids)-3, 0):] { // floors rise with the ID
			floor := c.floors.under(id)
			if floor >= tx.ids[0] {
				t.Fatalf("the floor under %d is %d, but its transaction has the row %d", id, floor, tx.ids[0])
			}
			rows++
			if id-floor < 100 {
				nearFloors++
			}
		}
	}
	for n := range checks {
		if n == restoredAt {
			last, incarnation, open, committed = last/2, 1, nil, nil
		}
		keepsFirstOpen := n > 500 && n < 2*mostFloors
		write(keepsFirstOpen)
		seen := last
		for range random.IntN(4) {
			write(keepsFirstOpen)
		}
		var writers []writer
		for _, tx := range open {
			writers = append(writers, tx.writer)
		}
		c.needsCheck(incarnation, seen)
		c.check(seen, writers)
		mostKnown = max(mostKnown, len(c.floors))
		for _, tx := range committed[max(len(committed)-3, 0):] {
			verify(tx)
		}
		if len(committed) > 0 { // the cursor may have forgotten the floor of an old transaction
			verify(committed[random.IntN(len(committed))])
		}
	}
	if nearFloors < rows/3 {
		t.Errorf("only %d of %d rows had a floor nearby", nearFloors, rows)
	}
	if mostKnown != mostFloors {
		t.Errorf("the cursor has remembered up to %d floors, want %d", mostKnown, mostFloors)
	}
}
