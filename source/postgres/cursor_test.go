package postgres

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// Transactions draw IDs, prepare and commit in a random order, also between the cursor's reads of the sequence and of the locks.
// The relay here reads only the due IDs, so the recent ones hide no fault.
func TestCursorMissesNoCommit(t *testing.T) {
	type transaction struct {
		writer
		ids []int64
	}
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		var c cursor
		var last int64
		var open []*transaction
		var rows []int64
		write := func() {
			if len(open) < 2 || random.IntN(4) == 0 {
				open = append(open, &transaction{writer: writer{Name: fmt.Sprint(random.Uint64())}})
			}
			switch i := random.IntN(len(open)); random.IntN(6) {
			case 0:
				rows, open = append(rows, open[i].ids...), slices.Delete(open, i, i+1)
			case 1:
				open[i].writer = writer{open[i].Name + " prepared", true}
			default:
				if !open[i].Prepared {
					last++
					open[i].ids = append(open[i].ids, last)
				}
			}
		}
		read := func() {
			s := c.due.next()
			reached := min(s.last, s.after+1+random.Int64N(5))
			rows = slices.DeleteFunc(rows, func(id int64) bool { return id > s.after && id <= reached })
			c.due.advance(s, reached)
		}
		for range 300 {
			if write(); random.IntN(3) == 0 {
				seen := last
				write()
				var writers []writer
				for _, tx := range open {
					writers = append(writers, tx.writer)
				}
				c.check(seen, writers)
			}
			if len(c.due.list) > 0 {
				read()
			}
		}
		for _, tx := range open {
			rows = append(rows, tx.ids...)
		}
		for c.check(last, nil); len(c.due.list) > 0; {
			read()
		}
		if len(rows) > 0 {
			t.Fatalf("seed %d: the IDs %v were never read", seed, rows)
		}
	}
}

// Before each step, a new span arrives and an old one begins again.
func TestNoSpanStarves(t *testing.T) {
	var due spans
	due.add(span{500, 600})
	for i := range int64(1000) {
		due.add(span{0, 10})
		due.add(span{1000 + 10*i, 1010 + 10*i})
		s := due.next()
		reached := min(s.last, s.after+50)
		if due.advance(s, reached); reached == 600 {
			return
		}
	}
	t.Errorf("the span was not finished: %v", due.list[:3])
}

func TestAuditReadsAllIDsAgain(t *testing.T) {
	c := cursor{checked: 1000, auditedAt: time.Now().Add(-auditPause)}
	c.audit()
	if !slices.Equal(c.due.list, []span{{0, 1000}}) {
		t.Fatalf("due: %v", c.due.list)
	}
	c.due.advance(c.due.next(), 1000)
	if c.audit(); len(c.due.list) > 0 {
		t.Errorf("due again at once: %v", c.due.list)
	}
}
