package localcache

import (
	"sync"
	"testing"
)

// Goroutines that read one key do not all write to one cell.
func TestTallySpreadsGoroutines(t *testing.T) {
	const goroutines = 32
	c, s := open(t, Options{})
	v := NewView[string](c, "v")
	k := v.Key("k")
	mustFill(t, v, k, v.Token(k, s), "value", Never, 0)
	get(t, v, k)
	before := v.Lookups().Hits
	var reading, done sync.WaitGroup
	reading.Add(goroutines)
	for range goroutines {
		done.Go(func() {
			reading.Done()
			reading.Wait() // all of them have a stack at the same time
			v.Get(k, Now(), 0)
		})
	}
	done.Wait()
	cells := 0
	for i := range v.found.cells {
		if v.found.cells[i].found[Hit].Load() > 0 {
			cells++
		}
	}
	if hits := v.Lookups().Hits - before; hits != goroutines {
		t.Errorf("%d hits are counted, want %d", hits, goroutines)
	}
	if cells < goroutines/4 {
		t.Errorf("%d goroutines use %d cells", goroutines, cells)
	}
}
