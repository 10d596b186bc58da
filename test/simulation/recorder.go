package simulation

import (
	"fmt"
	"runtime/debug"
	"sync"
	"time"
)

// A recorder builds a history from many goroutines.
type recorder struct {
	mu    sync.Mutex
	order int
	h     *history
}

func newRecorder(s *settings) *recorder {
	return &recorder{h: &history{settings: s, start: time.Now(), items: map[item]*timeline{}, commands: make([][]sent, s.nodes)}}
}

// record runs a change of the history as one atomic step, at a new moment.
func (r *recorder) record(change func(now moment)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.order++
	change(moment{r.order, time.Since(r.h.start)})
}

// timeline is for use within record.
func (r *recorder) timeline(i item) *timeline {
	t := r.h.items[i]
	if t == nil {
		initial := initialRow(i.key)
		t = &timeline{writes: []*write{{call: &call{}, version: initial.version, deletes: !initial.exists || !r.h.settings.of(i.cache).sourced()}}}
		r.h.items[i] = t
	}
	return t
}

func (r *recorder) beginCall(c *call) {
	r.record(func(now moment) {
		c.span = span{now, never}
		r.h.calls = append(r.h.calls, c)
	})
}

// beginRead begins a call that reads items, which have no answers yet.
func (r *recorder) beginRead(c *call) {
	r.record(func(now moment) {
		c.span = span{now, never}
		r.h.calls = append(r.h.calls, c)
		for _, i := range c.items() {
			one, t := &read{call: c, item: i, err: errNoAnswer}, r.timeline(i)
			if c.reads = append(c.reads, one); c.reader()&(derivedReader|watchReader) != 0 {
				t.indirect = append(t.indirect, one)
			} else {
				t.reads = append(t.reads, one)
			}
		}
	})
}

// survive records a panic of the library, so that the scenario can be shrunk.
func (c *call) survive(do func() error) (err error) {
	defer func() {
		if failure := recover(); failure != nil {
			c.panicked, err = fmt.Sprintf("%v\n%s", failure, debug.Stack()), errNoAnswer
		}
	}()
	return do()
}

// beginEvent returns the function that ends the event.
func (r *recorder) beginEvent(do action, node int) (end func()) {
	return r.begin(&event{do: do, node: node})
}

func (r *recorder) begin(e *event) (end func()) {
	r.record(func(now moment) {
		e.span = span{now, never}
		r.h.events = append(r.h.events, e)
	})
	return func() { r.record(func(now moment) { e.ended = now }) }
}
