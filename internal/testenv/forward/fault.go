package forward

import (
	"bytes"
	"math/rand/v2"
	"net"
	"sync"
	"time"
)

// A Direction is one of the two ways in which the bytes of a connection go.
type Direction int

// The directions.
const (
	Requests Direction = iota // to the server
	Replies                   // to the client
	directionCount
)

// A Fault describes a bad network. As with TCP, what arrives is always a prefix of what was sent.
type Fault struct {
	Latency time.Duration
	Jitter  time.Duration // the most by which the latency varies, up or down
	Rate    int           // bytes a second on each connection; 0 is unlimited

	Slice      int           // the most bytes in one write, whose size is random; 0 is unlimited
	SlicePause time.Duration // after each such write

	// Reset ends a connection with a TCP reset, when its next bytes would arrive.
	Reset bool

	// BlackHole moves no byte and passes on no close. Healing closes the connections that had either waiting.
	BlackHole bool
}

// An activeFault is a Fault from Impair until it is healed.
type activeFault struct {
	Fault
	healed chan struct{}
}

// Impair applies a fault to present and new connections, in place of the directions' last fault. heal ends it, and
// passes on at once what it has delayed.
func (f *Forwarder) Impair(fault Fault, directions ...Direction) (heal func()) {
	active := &activeFault{fault, make(chan struct{})}
	for _, d := range directions {
		f.faults[d].Store(active)
	}
	return sync.OnceFunc(func() {
		for _, d := range directions {
			f.faults[d].CompareAndSwap(active, nil)
		}
		close(active.healed)
	})
}

// BlackHole is [Fault.BlackHole] in both directions. Connections stay open, and new ones are accepted.
func (f *Forwarder) BlackHole() (heal func()) {
	return f.Impair(Fault{BlackHole: true}, Requests, Replies)
}

// delay chooses the latency of one packet.
func (f Fault) delay() time.Duration { return f.Latency - f.Jitter + rand.N(2*f.Jitter+1) }

// writeSize chooses how many of the waiting bytes the next write has.
func (f Fault) writeSize(waiting int) int {
	if f.Rate > 0 {
		waiting = min(waiting, max(1, f.Rate/10))
	}
	if f.Slice > 0 {
		waiting = min(waiting, 1+rand.IntN(f.Slice))
	}
	return waiting
}

// transmission returns how long the rate needs for some bytes.
func (f Fault) transmission(size int) time.Duration {
	if f.Rate == 0 {
		return 0
	}
	return time.Duration(size) * time.Second / time.Duration(f.Rate)
}

// A packet is what one read returned.
type packet struct {
	data  []byte
	sent  time.Time
	fault *activeFault // nil if there was none
}

// queuedPackets is how many packets a fault can delay before the sender must wait.
const queuedPackets = 1024

// A line writes one direction of a connection. From the first fault on it has a queue, so that latencies overlap.
type line struct {
	conn *Conn
	to   net.Conn

	queue   chan packet
	writing sync.WaitGroup
	busy    time.Time // until then, the rate is used up
}

// send writes data or queues it. It reports false if the line is broken.
func (l *line) send(data []byte, fault *activeFault) bool {
	if l.queue == nil && fault == nil {
		_, err := l.to.Write(data)
		return err == nil
	}
	if l.queue == nil {
		l.queue = make(chan packet, queuedPackets)
		l.writing.Go(l.writeQueue)
	}
	l.queue <- packet{bytes.Clone(data), time.Now(), fault}
	return true
}

// drain waits until the queue is written. Nothing may be sent afterwards.
func (l *line) drain() {
	if l.queue != nil {
		close(l.queue)
		l.writing.Wait()
	}
}

// writeQueue closes only the failed side after a failure. So what that side has sent before still arrives, however late.
func (l *line) writeQueue() {
	for p := range l.queue {
		if l.write(p) != nil {
			_ = l.to.Close()
		}
	}
}

func (l *line) write(p packet) error {
	data, fault := p.data, p.fault
	if fault == nil {
		_, err := l.to.Write(data)
		return err
	}
	arrival := p.sent.Add(fault.delay())
	if fault.Reset {
		l.wait(fault, time.Until(arrival))
		l.reset()
		return net.ErrClosed
	}
	if arrival.After(l.busy) {
		l.busy = arrival
	}
	for len(data) > 0 {
		size := fault.writeSize(len(data))
		l.busy = l.busy.Add(fault.transmission(size))
		if !l.wait(fault, time.Until(l.busy)) {
			l.busy = time.Time{}
			size = len(data)
		}
		if _, err := l.to.Write(data[:size]); err != nil {
			return err
		}
		data = data[size:]
		l.wait(fault, fault.SlicePause)
	}
	return nil
}

// wait reports false if the fault or the connection ends first.
func (l *line) wait(fault *activeFault, length time.Duration) bool {
	select {
	case <-time.After(length):
		return true
	case <-fault.healed:
	case <-l.conn.Done:
	}
	return false
}

func (l *line) reset() {
	if socket, ok := l.to.(*net.TCPConn); ok {
		_ = socket.SetLinger(0) // it may be closed already
	}
	l.conn.Close()
}
