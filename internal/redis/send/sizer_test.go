package send

import (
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
