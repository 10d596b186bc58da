package servers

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
		"a data centre": {time.Millisecond, 1 << 30, mostPortionBytes, mostPortionBytes},
		"8 MB/s":        {10 * time.Millisecond, 8 << 20, mostPortionBytes, mostPortionBytes},
		"1 MB/s":        {10 * time.Millisecond, 1 << 20, 200 << 10, 256 << 10},
		"a modem":       {100 * time.Millisecond, 5000, leastPortionBytes, leastPortionBytes},
	} {
		var p portions
		for range 20 {
			size := p.size()
			p.moved(size, network.latency+time.Duration(size)*time.Second/time.Duration(network.bytesPerSecond), time.Second)
		}
		if size := p.size(); size < network.least || size > network.most {
			t.Errorf("%s: %d bytes, want %d to %d", name, size, network.least, network.most)
		}
	}
}

func TestPortionsThatAreHalfEmptyDoNotGrow(t *testing.T) {
	var p portions
	p.moved(100, time.Millisecond, time.Second)
	if size := p.size(); size != firstPortionBytes {
		t.Errorf("%d", size)
	}
	p.timedOut()
	if size := p.size(); size != firstPortionBytes/4 {
		t.Errorf("%d", size)
	}
	for range 10 {
		p.timedOut()
	}
	if size := p.size(); size != leastPortionBytes {
		t.Errorf("%d", size)
	}
}
