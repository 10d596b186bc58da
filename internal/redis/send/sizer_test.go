package send

import (
	"context"
	"slices"
	"testing"
	"time"
)

// The size of a portion finds its way to what a network moves in a quarter of RemoteTimeout, whatever the first guess was.
func TestPortionsFollowTheNetwork(t *testing.T) {
	for name, network := range map[string]struct {
		latency        time.Duration
		bytesPerSecond int64
		least, most    int64
	}{
		"a data centre": {time.Millisecond, 1 << 30, maxBatchBytes, maxBatchBytes},
		"8 MB/s":        {10 * time.Millisecond, 8 << 20, maxBatchBytes, maxBatchBytes},
		"1 MB/s":        {10 * time.Millisecond, 1 << 20, 200 << 10, 256 << 10},
		"a modem":       {100 * time.Millisecond, 5000, minBatchBytes, minBatchBytes},
	} {
		p := Sizer{timeout: time.Second}
		for range 20 {
			size := p.limit()
			p.adapt(size, network.latency+time.Duration(size)*time.Second/time.Duration(network.bytesPerSecond))
		}
		if size := p.limit(); size < network.least || size > network.most {
			t.Errorf("%s: %d bytes, want %d to %d", name, size, network.least, network.most)
		}
	}
}

func TestPortionsThatAreHalfEmptyDoNotGrow(t *testing.T) {
	p := Sizer{timeout: time.Second}
	p.adapt(100, time.Millisecond)
	if size := p.limit(); size != firstBatchBytes {
		t.Errorf("%d", size)
	}
	p.timedOut()
	if size := p.limit(); size != firstBatchBytes/4 {
		t.Errorf("%d", size)
	}
	for range 10 {
		p.timedOut()
	}
	if size := p.limit(); size != minBatchBytes {
		t.Errorf("%d", size)
	}
}

// readBatches reads 100 items from a server that times out on more than fitting items. It returns the size of each
// batch, and the number of failed items.
func readBatches(s *Sizer, size *ItemSize, itemBytes, fitting int) (batches []int, failed int) {
	send := func(first, last int, _ bool) (int, int64, error) {
		items := last - first
		batches = append(batches, items)
		if items > fitting {
			return items, 0, context.DeadlineExceeded
		}
		return items, int64(items * itemBytes), nil
	}
	s.Run(context.Background(), 100, size, true, send, func(first, last int, _ error) { failed += last - first })
	return batches, failed
}

func TestBatchThatTimesOutShrinks(t *testing.T) {
	for name, estimate := range map[string]int64{"no estimate": 0, "only absent keys so far": KeyBytes} {
		s, size := &Sizer{timeout: time.Hour}, new(ItemSize)
		size.bytes.Store(estimate)
		for call, want := range []int{100, 100, 0, 0} {
			if batches, failed := readBatches(s, size, 150_000, 10); failed != want {
				t.Errorf("%s, call %d: %d items failed, want %d; batches %v", name, call, failed, want, batches)
			}
		}
	}
}

// If the server is frozen, smaller batches do not help. They must not add timeouts, split loads, or outlast the outage.
func TestOutageCostsOneSmallBatch(t *testing.T) {
	s, size := &Sizer{timeout: time.Hour}, new(ItemSize)
	for range 10 {
		if batches, failed := readBatches(s, size, KeyBytes, 0); len(batches) != 1 || failed != 100 {
			t.Fatalf("%d items failed in the batches %v, want all after one timeout", failed, batches)
		}
	}
	if keys := s.Keys(size); keys != firstBatchKeys {
		t.Errorf("callers split their keys into parts of %d", keys)
	}
	for _, want := range [][]int{{1, 99}, {100}} {
		if batches, _ := readBatches(s, size, KeyBytes, 100); !slices.Equal(batches, want) {
			t.Errorf("after the outage, the batches are %v, want %v", batches, want)
		}
	}
}
