package gossip_test

import (
	"bytes"
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// A slowNetwork gives each member an uplink of 20 Mbit/s, which its TCP connections share.
type slowNetwork struct {
	buffered bool // Write returns at once, as with a large socket buffer
	carried  atomic.Int64
	fault    atomic.Pointer[func() error] // replaces the next write of frames
}

const (
	byteTime    = 400 * time.Nanosecond
	segmentSize = 16 << 10
	largeSize   = 2000 // a payload that needs TCP; memberlist's own writes in a fleet of two are smaller
)

// start runs a fleet, and returns its first bus and what the other buses receive.
func (n *slowNetwork) start(t *testing.T, h *harness, nodes int) (*broadcast.Bus, []*broadcasttest.Recorder) {
	t.Helper()
	open := h.listen
	h.listen = func(host string, port int) (endpoint, error) {
		ports, err := open(host, port)
		return &uplink{endpoint: ports, network: n, busy: make(chan struct{}, 1)}, err
	}
	publisher := newBus(t, h.Transport(t))
	var recorders []*broadcasttest.Recorder
	for range nodes - 1 {
		r, _ := listen(t, newBus(t, h.Transport(t)))
		recorders = append(recorders, r)
	}
	h.Gather(t)
	time.Sleep(2 * time.Second) // the members confirm that they reach each other
	n.carried.Store(0)
	return publisher, recorders
}

type uplink struct {
	endpoint
	network *slowNetwork
	busy    chan struct{} // a lock that lets virtual time advance
}

func (u *uplink) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := u.endpoint.DialAddressTimeout(to, timeout)
	if err != nil {
		return nil, err
	}
	c := &slowConn{Conn: conn, uplink: u, flushed: make(chan struct{})}
	close(c.flushed)
	return c, nil
}

type slowConn struct {
	net.Conn
	*uplink
	flushed chan struct{} // closed when the last write has been transmitted
}

func (c *slowConn) Write(data []byte) (int, error) {
	if len(data) >= largeSize {
		if fault := c.network.fault.Swap(nil); fault != nil {
			return len(data), (*fault)()
		}
	}
	if !c.network.buffered {
		return len(data), c.transmit(data)
	}
	data = bytes.Clone(data)
	c.afterFlush(func() { _ = c.transmit(data) })
	return len(data), nil
}

func (c *slowConn) Close() error {
	c.afterFlush(func() { _ = c.Conn.Close() })
	return nil
}

func (c *slowConn) afterFlush(do func()) {
	previous, done := c.flushed, make(chan struct{})
	c.flushed = done
	go func() {
		defer close(done)
		<-previous
		do()
	}()
}

func (c *slowConn) transmit(data []byte) error {
	for segment := range slices.Chunk(data, segmentSize) {
		c.busy <- struct{}{}
		time.Sleep(time.Duration(len(segment)) * byteTime)
		<-c.busy
		c.network.carried.Add(int64(len(segment)))
		if _, err := c.Conn.Write(segment); err != nil {
			return err
		}
	}
	return nil
}

func TestBurstIsSentOnce(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		nodes, count, size int
		buffered           bool
	}{
		"large messages":  {nodes: 4, count: 20, size: 50_000},
		"socket buffers":  {nodes: 4, count: 20, size: 50_000, buffered: true},
		"many messages":   {nodes: 3, count: 300, size: largeSize},
		"several answers": {nodes: 2, count: 5, size: 900_000},
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				network := &slowNetwork{buffered: test.buffered}
				publisher, recorders := network.start(t, h, test.nodes)
				message := broadcast.Message{Topic: "topic", Payload: make([]byte, test.size)}
				for range test.count {
					testutil.Check(t, publisher.Publish(t.Context(), message))
					time.Sleep(100 * time.Microsecond)
				}
				time.Sleep(10 * time.Second)

				for _, r := range recorders {
					if got := len(r.Messages()); got != test.count {
						t.Errorf("a member got %d of %d messages, and the gaps %v", got, test.count, r.Gaps())
					}
				}
				// A member also asks other members, which may each send a copy.
				needed := int64(test.count * test.size * len(recorders))
				if carried := network.carried.Load(); carried > 2*needed {
					t.Errorf("the network carried %d bytes for %d bytes of messages", carried, needed)
				}
			})
		})
	}
}

// In a fleet of two, no other member can replace an answer that the sender wrongly assumes to be on its way.
func TestLostAnswerIsRepeated(t *testing.T) {
	t.Parallel()
	reset := func() error { return syscall.ECONNRESET }
	vanish := func() error { return nil }
	hang := func() error {
		time.Sleep(20 * time.Second)
		return syscall.ETIMEDOUT
	}
	for name, test := range map[string]struct {
		fault  func() error
		size   int
		within time.Duration
	}{
		"small, hangs":    {hang, largeSize, 50 * time.Millisecond},
		"large, is reset": {reset, 1_000_000, 500 * time.Millisecond},
		"large, vanishes": {vanish, 1_000_000, 2500 * time.Millisecond},
		"large, hangs":    {hang, 1_000_000, 2500 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				network := new(slowNetwork)
				publisher, recorders := network.start(t, h, 2)
				network.fault.Store(&test.fault)
				publish(t, publisher, string(make([]byte, test.size)))
				time.Sleep(test.within)
				if network.fault.Load() != nil {
					t.Fatal("no answer was lost")
				}
				if len(recorders[0].Messages()) != 1 {
					t.Errorf("the message has not arrived after %v", test.within)
				}
			})
		})
	}
}

// A sender repeats a lost answer only after the time that it could take. Two such waits outlast the member's patience.
func TestTwoLostAnswersAreAGapInAFleetOfTwo(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		network := new(slowNetwork)
		publisher, recorders := network.start(t, h, 2)
		var losses atomic.Int64
		var vanish func() error
		vanish = func() error {
			if losses.Add(1) < 2 {
				network.fault.Store(&vanish)
			}
			return nil
		}
		network.fault.Store(&vanish)
		for range 2 {
			publish(t, publisher, string(make([]byte, 1_000_000)))
		}
		time.Sleep(20 * time.Second)

		got, gaps := len(recorders[0].Messages()), recorders[0].Gaps()
		if losses.Load() != 2 || got == 2 || !slices.ContainsFunc(gaps, broadcast.Gap.MustFlush) {
			t.Errorf("%d lost answers gave %d of 2 messages and the gaps %v, want a loss with a gap", losses.Load(), got, gaps)
		}
	})
}
