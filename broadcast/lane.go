package broadcast

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/telemetry"
)

// lane is the outgoing side of one topic. One frame is on its way at a time. That keeps the order on every transport, and packs
// messages without a timer: what is published while a frame is on its way travels together in the next one. A lone message waits
// for nothing, and its publisher's own goroutine sends it.
type lane struct {
	bus           *Bus
	topic         string
	dataLead      []byte
	heartbeatLead []byte
	sendErr       atomic.Pointer[error] // why the last frame was not accepted, or nil

	mu       sync.Mutex
	busy     bool          // a frame is on its way, or a runner works through the queue
	closed   bool          // nothing is taken any more
	quiet    chan struct{} // closed when the lane is closed and idle
	rest     sync.Once     // closes it
	queue    []*outgoing   // what waits, oldest first
	sequence uint64        // the number given last
	settled  time.Time     // no number of an earlier frame was given after this; written while the lane is busy
	failure  error         // of a message that nobody waits for, until Flush tells it
	trouble  error         // why the frame that is on its way has not been accepted yet
	drops    logLimit
	pulse
}

// packBytes is the size beyond which a frame gains nothing and delays what is behind it.
const packBytes = 64 << 10

func newLane(bus *Bus, topic string) *lane {
	l := &lane{
		bus: bus, topic: topic, quiet: make(chan struct{}), settled: time.Now(),
		dataLead:      frameLead(kindData, bus.options.Origin, bus.epoch, topic),
		heartbeatLead: frameLead(kindHeartbeat, bus.options.Origin, bus.epoch, topic),
	}
	l.timer, l.beats = time.AfterFunc(restInterval, l.tick), restBeats
	l.timer.Stop()
	return l
}

// seal appends the trailer and the checksum. The lane is busy.
func (l *lane) seal(frame []byte) []byte {
	frame = binary.AppendUvarint(frame, uint64(time.Since(l.settled).Microseconds()))
	return seal(binary.AppendUvarint(frame, l.bus.capabilities.database))
}

// frames are built in buffers that are used again.
var buffers = sync.Pool{New: func() any { return new([]byte) }}

// maxPooledBuffer keeps a few huge frames from pinning memory.
const maxPooledBuffer = 2 * packBytes

func returnBuffer(b *[]byte, used []byte) {
	if cap(used) <= maxPooledBuffer {
		*b = used[:0]
		buffers.Put(b)
	}
}

// publish sends a message and waits until the broker has accepted it.
func (l *lane) publish(ctx context.Context, m *Message) error {
	if ctx.Err() != nil {
		return l.undelivered(background.Cause(ctx)) // before it takes a number, which subscribers would miss
	}
	buffer := buffers.Get().(*[]byte)
	record := appendRecord((*buffer)[:0], m)
	if err := l.admit(record); err != nil {
		returnBuffer(buffer, record)
		return err
	}
	l.mu.Lock()
	switch {
	case l.closed:
		l.mu.Unlock()
		l.bus.outbox.release(1, len(record))
		returnBuffer(buffer, record)
		return ErrClosed
	case !l.busy:
		l.busy = true
		l.sequence++
		m.Seq = l.sequence
		l.mu.Unlock()
		err := l.sendAlone(ctx, m.Seq, record)
		returnBuffer(buffer, record)
		return err
	default:
		o := l.outgoing(record)
		o.done = make(chan error, 1)
		l.queue = append(l.queue, o)
		l.mu.Unlock()
		err := l.await(ctx, o)
		if err == nil {
			m.Seq = o.seq
		}
		return err
	}
}

// enqueue leaves a message in the outbox and returns at once. The span ends with the message's outcome.
func (l *lane) enqueue(m *Message, span telemetry.Publish) error {
	record := appendRecord(make([]byte, 0, recordSizeHint(m)), m)
	if err := l.admit(record); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		l.bus.outbox.release(1, len(record))
		return ErrClosed
	}
	o := l.outgoing(record)
	o.span, o.payload = span, len(m.Payload)
	l.queue = append(l.queue, o)
	l.startLocked()
	return nil
}

func (l *lane) outgoing(record []byte) *outgoing {
	return &outgoing{record: record, size: len(record), deadline: time.Now().Add(l.bus.options.OutboxTimeout)}
}

func recordSizeHint(m *Message) int {
	size := 16 + len(m.Type) + len(m.Payload)
	for name, value := range m.Headers {
		size += 6 + len(name) + len(value)
	}
	return size
}

// admit checks that a record fits a frame, and takes room for it in the outbox.
func (l *lane) admit(record []byte) error {
	if len(record) > fitsAnywhere {
		if limit := l.largestRecord(); len(record) > limit {
			return fmt.Errorf("%w: %d bytes with headers, at most %d fit a frame on %q", ErrTooLarge, len(record), limit, l.topic)
		}
	}
	if !l.bus.outbox.reserve(len(record)) {
		return ErrOutboxFull
	}
	return nil
}

// fitsAnywhere is a size for which no limit is looked up.
const fitsAnywhere = 256

// largestRecord is the size of the largest record that fits a frame now.
func (l *lane) largestRecord() int {
	return max(l.bus.frameLimit(l.topic)-frameOverhead(l.dataLead)-recordOverhead, 0)
}

// startLocked sets a runner to work unless the lane is at work already; its owner then looks at the queue.
func (l *lane) startLocked() {
	if !l.busy && (len(l.queue) > 0 || l.due) {
		l.busy = true
		l.bus.running.Go(l.run)
	}
}

// yield gives the lane up after a frame, to a runner if messages have come meanwhile.
func (l *lane) yield() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.busy = false
	l.startLocked()
	l.quietLocked()
}

// close takes no more messages; what waits is still sent.
func (l *lane) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed, l.due = true, false
	l.timer.Stop()
	l.quietLocked()
}

// quietLocked tells when a closed lane has come to rest: nothing of it runs any more.
func (l *lane) quietLocked() {
	if l.closed && !l.busy {
		l.rest.Do(func() { close(l.quiet) })
	}
}

// sendAlone sends one message on the publisher's goroutine: no hand-over, no waiting. The lane is busy and is given up.
//
// The message has its number, which subscribers would miss. So a runner repeats the frame if the broker is away, and also if ctx ends.
func (l *lane) sendAlone(ctx context.Context, first uint64, record []byte) error {
	buffer := buffers.Get().(*[]byte)
	frame := appendDataStart(append((*buffer)[:0], l.dataLead...), first, 1)
	frame = l.seal(appendSizedRecord(frame, record))
	sending, cancel := context.WithTimeout(ctx, sendTimeout)
	err := l.send(sending, Frame{Topic: l.topic, Data: frame})
	cancel()
	if err != nil && retryable(err) {
		o := l.outgoing(record)
		o.record, o.done, o.tried = nil, make(chan error, 1), true // the record's buffer is the caller's
		repeat := func(failure error) {
			l.bus.running.Go(func() {
				l.deliver(Frame{Topic: l.topic, Data: frame}, first, []*outgoing{o}, failure)
				returnBuffer(buffer, frame)
				l.run()
			})
		}
		if ctx.Err() == nil {
			repeat(err)
			return l.await(ctx, o)
		}
		repeat(errInterrupted)
	} else {
		l.bus.outbox.release(1, len(record))
		if errors.Is(err, ErrTooLarge) {
			l.takeBack(first, 1)
		}
		l.news()
		l.yield()
		returnBuffer(buffer, frame)
	}
	if err == nil {
		return nil
	}
	if ctx.Err() != nil && !errors.Is(err, background.Cause(ctx)) {
		err = plumbing.Overdue(ctx, err)
	}
	return l.undelivered(err)
}

// takeBack gives the numbers of a frame to the next messages. The broker has refused the frame for its size, so nobody has missed anything. The lane is
// busy.
func (l *lane) takeBack(first uint64, count int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.sequence == first+uint64(count)-1 {
		l.sequence = first - 1
	}
}

// await waits for the outcome of a message in the outbox.
func (l *lane) await(ctx context.Context, o *outgoing) error {
	select {
	case err := <-o.done:
		return err
	case <-ctx.Done():
	}
	l.mu.Lock()
	o.gone = true
	trouble := l.trouble
	l.mu.Unlock()
	select {
	case err := <-o.done:
		return err
	default:
	}
	return l.undelivered(plumbing.Overdue(ctx, trouble))
}

// run sends a heartbeat that is due, and works through the queue until it is empty. The lane is busy meanwhile.
func (l *lane) run() {
	var batch []*outgoing
	buffer := buffers.Get().(*[]byte)
	frame := *buffer
	for {
		l.sendHeartbeat(l.bus.beating, false)
		var first uint64
		if batch, first = l.take(batch[:0]); batch == nil {
			returnBuffer(buffer, frame)
			return
		}
		frame = appendDataStart(append(frame[:0], l.dataLead...), first, len(batch))
		for _, o := range batch {
			frame = appendSizedRecord(frame, o.record)
		}
		frame = l.seal(frame)
		l.deliver(Frame{Topic: l.topic, Data: frame}, first, batch, nil)
	}
}

// take cuts the next frame's messages off the queue and numbers them. With nothing left it frees the lane and returns
// nil.
func (l *lane) take(batch []*outgoing) (_ []*outgoing, first uint64) {
	limit := min(packBytes, l.bus.frameLimit(l.topic)-frameOverhead(l.dataLead))
	l.mu.Lock()
	defer l.mu.Unlock()
	size, taken := 0, 0
	for _, o := range l.queue {
		if o.record == nil { // everything before the mark must have been sent when it is told
			if len(batch) > 0 {
				break
			}
			o.done <- l.failure
			l.failure = nil
			taken++
			continue
		}
		if o.gone && !o.tried {
			l.bus.outbox.release(1, o.size)
			taken++
			continue
		}
		size += len(o.record) + recordOverhead
		if len(batch) > 0 && (size > limit || len(batch) == maxFrameRecords || o.alone || batch[0].alone) {
			break
		}
		batch = append(batch, o)
		o.seq = l.sequence + uint64(len(batch))
		taken++
	}
	clear(l.queue[:taken])
	if l.queue = l.queue[taken:]; len(l.queue) == 0 {
		l.queue = nil
	}
	if len(batch) == 0 {
		l.busy = false
		l.startLocked() // a heartbeat may have become due
		l.quietLocked()
		return nil, 0
	}
	first = l.sequence + 1
	l.sequence += uint64(len(batch))
	return batch, first
}

// flush leaves a mark at the end of the queue. The channel takes the outcome of messages that nobody waited for. It is nil if
// there is nothing to wait for.
func (l *lane) flush() <-chan error {
	l.mu.Lock()
	defer l.mu.Unlock()
	mark := &outgoing{done: make(chan error, 1)}
	switch {
	case l.busy: // whoever works on the lane gets to it
		l.queue = append(l.queue, mark)
	case l.failure != nil:
		mark.done <- l.failure
		l.failure = nil
	default:
		return nil
	}
	return mark.done
}
