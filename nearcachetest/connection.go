package nearcachetest

import (
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

// A connection is one proxied connection: a net.Pipe to the client, and a connection to the server. In each direction,
// one goroutine reads messages into a queue (a lane), and another writes them out. Faults act on the queue.
type connection struct {
	faults             *Faults
	exemption          exemption
	client, server     net.Conn
	toServer, toClient *lane
	link               bool // it has sent CLIENT TRACKING ON; guarded by faults.mu

	once sync.Once
	done chan struct{}
}

// attach starts to proxy a connection to the server, and returns the net.Conn that the client uses instead.
func (f *Faults) attach(server net.Conn, exemption exemption) (net.Conn, error) {
	ours, theirs := net.Pipe()
	c := &connection{faults: f, exemption: exemption, client: ours, server: server, done: make(chan struct{})}
	c.toServer, c.toClient = newLane(c, ToServer, server), newLane(c, ToClient, ours)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return nil, errors.Join(errClosed, server.Close())
	}
	f.connections[c] = struct{}{}
	f.running.Go(c.readCommands)
	f.running.Go(c.readReplies)
	f.running.Go(c.toServer.run)
	f.running.Go(c.toClient.run)
	return &clientEnd{Conn: theirs, local: server.LocalAddr(), remote: server.RemoteAddr()}, nil
}

// clientEnd is the client's end of the pipe. It reports the addresses of the proxied connection to the server.
type clientEnd struct {
	net.Conn
	local, remote net.Addr
}

func (c *clientEnd) LocalAddr() net.Addr  { return c.local }
func (c *clientEnd) RemoteAddr() net.Addr { return c.remote }

// kind reports whether this is a tracking connection or a data connection. The caller holds faults.mu.
func (c *connection) kind() Connections {
	if c.link {
		return Links
	}
	return Data
}

func (c *connection) close() {
	c.once.Do(func() {
		close(c.done)
		_ = c.client.Close()
		_ = c.server.Close()
		f := c.faults
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.connections, c)
		f.held = slices.DeleteFunc(f.held, func(h heldPush) bool { return h.from == c })
	})
}

// readCommands queues the client's commands for the server. It closes the connection when the client closes its end.
func (c *connection) readCommands() {
	defer c.close()
	for frame := range newFrames(c.client).all {
		if !c.command(frame) {
			return
		}
	}
}

// command queues one command for the server. It returns false if the command turns tracking on while RefuseLinks is
// active, and the connection must then be closed.
func (c *connection) command(frame []byte) bool {
	f := c.faults
	f.mu.Lock()
	defer f.mu.Unlock()
	if !c.link && startsTracking(frame) {
		if f.refusesLinks && !c.exemption.applies() {
			return false
		}
		c.link = true
	}
	c.toServer.add(parcel{data: frame})
	return true
}

// readReplies queues the server's messages for the client. If the server closes the connection, that is queued too. So
// the client does not see the close while a Stall lasts.
func (c *connection) readReplies() {
	for frame := range newFrames(c.server).all {
		c.reply(frame)
	}
	c.faults.mu.Lock()
	defer c.faults.mu.Unlock()
	c.toClient.add(parcel{last: true})
}

func (c *connection) reply(frame []byte) {
	if push, ok := asPush(frame); ok {
		c.faults.judge(push, frame, c)
		return
	}
	c.faults.mu.Lock()
	defer c.faults.mu.Unlock()
	c.toClient.add(parcel{data: frame})
}

// A lane queues the messages of one direction of a proxied connection. faults.mu guards its fields.
type lane struct {
	connection *connection
	direction  Direction
	to         net.Conn
	wake       background.Signal

	waiting []parcel
	delayed []parcel // pushes that DelayPushes holds, in order of arrival; other messages overtake them
}

type parcel struct {
	data []byte
	due  time.Time // when a delayed push may be forwarded; zero for other messages
	last bool      // no data: the server has closed the connection
}

func newLane(c *connection, direction Direction, to net.Conn) *lane {
	return &lane{connection: c, direction: direction, to: to, wake: background.NewSignal()}
}

func (l *lane) add(p parcel) {
	l.waiting = append(l.waiting, p)
	l.wake.Give()
}

func (l *lane) delay(p parcel) {
	l.delayed = append(l.delayed, p)
	l.wake.Give()
}

// run forwards the queued messages that no fault holds back, until the connection closes.
func (l *lane) run() {
	defer l.connection.close()
	timer := time.NewTimer(0)
	defer timer.Stop()
	exempted := l.connection.exemption
	for {
		p, wait, ok := l.next()
		if ok {
			if p.last {
				return
			}
			if _, err := l.to.Write(p.data); err != nil {
				return
			}
			continue
		}
		var due <-chan time.Time
		if wait > 0 {
			timer.Reset(wait)
			due = timer.C
		}
		select {
		case <-l.wake:
		case <-due:
		case <-exempted:
			exempted = nil // wake only once
		case <-l.connection.done:
			return
		}
	}
}

// next dequeues a message that can be forwarded now. If there is none, ok is false, and wait is the time until the next
// delayed push is due. wait is 0 if no push is delayed, or if the lane is stalled.
func (l *lane) next() (p parcel, wait time.Duration, ok bool) {
	f := l.connection.faults
	f.mu.Lock()
	defer f.mu.Unlock()
	stalled := f.stalled[l.connection.kind()]&l.direction != 0
	if stalled && !l.connection.exemption.applies() {
		return p, 0, false
	}
	if len(l.delayed) > 0 {
		if wait = time.Until(l.delayed[0].due); wait <= 0 {
			return take(&l.delayed), 0, true
		}
	}
	if len(l.waiting) > 0 {
		return take(&l.waiting), 0, true
	}
	return p, wait, false
}

// take dequeues the first message, and frees the slice once the queue is empty.
func take(parcels *[]parcel) parcel {
	first := (*parcels)[0]
	(*parcels)[0] = parcel{}
	if *parcels = (*parcels)[1:]; len(*parcels) == 0 {
		*parcels = nil
	}
	return first
}
