package leaks

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
)

const (
	// periods is the length of a run. Each period has N calls.
	periods = 4

	maxHeapGrowth      = 3 << 20 // bytes
	maxGoroutineGrowth = 10
)

var (
	errHeap       = errors.New("the live heap grows")
	errGoroutines = errors.New("the number of goroutines grows")
)

// A meter compares the memory of the process in the first period of a run with that in the later ones.
type meter struct {
	heaps      []int64 // the live heap at the end of each period
	goroutines [periods]struct{ fewest, most int }
}

// countGoroutines takes a sample for the current period. Call it often, because the number swings with each timeout.
func (m *meter) countGoroutines() {
	n, seen := runtime.NumGoroutine(), &m.goroutines[len(m.heaps)]
	if seen.most == 0 {
		seen.fewest = n
	}
	seen.fewest, seen.most = min(seen.fewest, n), max(seen.most, n)
}

// endPeriod measures the live heap.
func (m *meter) endPeriod() {
	collectGarbage()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	m.heaps = append(m.heaps, int64(stats.HeapAlloc))
}

// collectGarbage also empties each sync.Pool, whose contents survive one collection.
func collectGarbage() {
	runtime.GC()
	runtime.GC()
}

// heapGrowth uses the largest of the later measurements, because a chain of pointers may break just before the last.
func (m *meter) heapGrowth() int64 { return slices.Max(m.heaps[1:]) - m.heaps[0] }

// goroutineGrowth is how far the whole last period lies above the whole first one.
func (m *meter) goroutineGrowth() int { return m.goroutines[periods-1].fewest - m.goroutines[0].most }

// verdict returns nil if the memory has stayed level.
func (m *meter) verdict() (err error) {
	if m.heapGrowth() > maxHeapGrowth {
		err = errHeap
	}
	if m.goroutineGrowth() > maxGoroutineGrowth {
		err = errors.Join(err, errGoroutines)
	}
	return err
}

func (m *meter) String() string {
	var kibibytes []int64
	for _, heap := range m.heaps {
		kibibytes = append(kibibytes, heap>>10)
	}
	return fmt.Sprintf("heap %+d KiB %v, goroutines %+d %v",
		m.heapGrowth()>>10, kibibytes, m.goroutineGrowth(), m.goroutines)
}
