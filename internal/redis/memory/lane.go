package memory

import (
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// A lane is one direction of an in-memory connection. Writes never block, and bytes arrive in order. The route's mutex
// guards every field.
type lane struct {
	changed  sync.Cond
	parcels  []parcel
	frozen   bool
	instant  bool  // parcels arrive before they are due: see Server.SetInstant
	ended    bool  // the writer has closed: Read returns io.EOF after the queued data
	broken   error // if not nil, Read returns this error at once
	deadline time.Time
	alarm    *time.Timer // wakes a blocked Read when delayed data or the read deadline is due
}

type parcel struct {
	data []byte
	due  time.Time
}

func (l *lane) add(data []byte, delay time.Duration) {
	if !l.ended && l.broken == nil {
		l.parcels = append(l.parcels, parcel{data, time.Now().Add(delay)})
		l.changed.Broadcast()
	}
}

func (l *lane) end() {
	l.ended = true
	l.changed.Broadcast()
}

// fail discards the queued data, and makes every Read return err.
func (l *lane) fail(err error) {
	l.parcels, l.broken = nil, err
	l.changed.Broadcast()
}

// Read blocks until data is due, the lane is closed, or the deadline passes. Unlike add, end and fail, it locks the
// route's mutex itself.
func (l *lane) Read(b []byte) (int, error) {
	l.changed.L.Lock()
	defer l.changed.L.Unlock()
	for {
		now, next := time.Now(), l.deadline
		switch {
		case l.broken != nil:
			return 0, l.broken
		case !next.IsZero() && !now.Before(next):
			return 0, os.ErrDeadlineExceeded
		case l.frozen:
		case len(l.parcels) == 0 && l.ended:
			return 0, io.EOF
		case len(l.parcels) == 0:
		case l.hasArrived(now):
			return l.take(b, now), nil
		case next.IsZero() || l.parcels[0].due.Before(next):
			next = l.parcels[0].due
		}
		l.waitUntil(next)
	}
}

// hasArrived reports whether the simulated latency of the first parcel has passed.
func (l *lane) hasArrived(now time.Time) bool { return l.instant || !now.Before(l.parcels[0].due) }

// take moves the queued bytes whose simulated latency has passed into b.
func (l *lane) take(b []byte, now time.Time) (n int) {
	for n < len(b) && len(l.parcels) > 0 && l.hasArrived(now) {
		first := &l.parcels[0]
		copied := copy(b[n:], first.data)
		n += copied
		if first.data = first.data[copied:]; len(first.data) == 0 {
			*first, l.parcels = parcel{}, l.parcels[1:]
		}
	}
	return n
}

// waitUntil blocks until the lane's state changes, or until t. A zero t means no time limit.
func (l *lane) waitUntil(t time.Time) {
	if !t.IsZero() {
		if l.alarm == nil {
			l.alarm = time.AfterFunc(time.Until(t), l.wake)
		} else {
			l.alarm.Reset(time.Until(t))
		}
		defer l.alarm.Stop()
	}
	l.changed.Wait()
}

func (l *lane) wake() {
	l.changed.L.Lock()
	defer l.changed.L.Unlock()
	l.changed.Broadcast()
}

// A wire is an in-memory connection, with one lane for each direction. It is the net.Conn that the client gets.
type wire struct {
	route              *Route
	toServer, toClient lane
	kind               Connections // Links or Data; guarded by the route's mutex
}

func (w *wire) Read(b []byte) (int, error) { return w.toClient.Read(b) }

func (w *wire) Write(b []byte) (int, error) {
	w.route.mu.Lock()
	defer w.route.mu.Unlock()
	if err := w.toClient.broken; err != nil {
		return 0, err
	}
	w.toServer.add(append([]byte(nil), b...), w.route.latency)
	return len(b), nil
}

// Close lets the commands in transit reach the server, as TCP does.
func (w *wire) Close() error {
	w.route.mu.Lock()
	defer w.route.mu.Unlock()
	w.toServer.end()
	w.toClient.fail(net.ErrClosed)
	return nil
}

func (w *wire) SetReadDeadline(t time.Time) error {
	w.route.mu.Lock()
	defer w.route.mu.Unlock()
	w.toClient.deadline = t
	w.toClient.changed.Broadcast()
	return nil
}

func (w *wire) SetDeadline(t time.Time) error    { return w.SetReadDeadline(t) }
func (w *wire) SetWriteDeadline(time.Time) error { return nil }
func (w *wire) LocalAddr() net.Addr              { return address{} }
func (w *wire) RemoteAddr() net.Addr             { return address{} }

type address struct{}

func (address) Network() string { return "memory" }
func (address) String() string  { return "memory" }
