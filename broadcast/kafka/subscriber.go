package kafka

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

const (
	inspectPeriod = 5 * time.Second        // the time between checks of the topics' IDs and offsets
	inspectSoon   = 200 * time.Millisecond // replaces inspectPeriod while a listener is down or has had an error
	stuckAfter    = 5 * time.Second        // a listener that gets none of its unread records this long is restarted
)

// subscriber consumes all topics with one franz-go client, and runs three goroutines. run polls the client and updates
// the listeners. inspectAll fetches the topics' IDs and offsets, periodically and after a failure. That check is needed
// because the client reports neither a recreated topic nor its own lag. watchPartitions looks for misplaced records.
type subscriber struct {
	transport *transport
	client    *kgo.Client
	health    *health
	amiss     background.Signal // makes inspectAll check the topics' offsets at once
	unsettled atomic.Bool       // a listener is disconnected, or has had a fetch error
	inspected chan *inspection  // passes inspections to watchPartitions, unless that is still busy

	mu        sync.RWMutex // read-locked while a receiver is called, so that forget waits for the call
	listeners map[string]*listener
	started   bool
	ended     bool

	wakeMu    sync.Mutex
	interrupt context.CancelFunc // cancels the running PollFetches
	lost      bool               // fetches have started to fail, and run has not told the listeners yet
	found     *inspection        // the latest result of inspectAll, until run applies it

	consumed map[string]bool // the topics assigned to the client; only the polling goroutine uses it
}

// inspection holds the topics' IDs and offsets from one check, and the listeners' positions from just before it.
type inspection struct {
	began   time.Time
	before  map[*listener]standing
	answers map[string]answer
}

func newSubscriber(t *transport) *subscriber {
	s := &subscriber{
		transport: t, amiss: background.NewSignal(), inspected: make(chan *inspection, 1),
		listeners: make(map[string]*listener), consumed: make(map[string]bool),
	}
	s.health = newHealth(kmsg.Fetch.Int16(), &t.known, s.tellLoss)
	return s
}

// add registers a listener, so that its topic is consumed. The first call starts the subscriber's goroutines.
func (s *subscriber) add(l *listener) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended {
		return broadcast.ErrClosed
	}
	if !s.started {
		if !s.transport.running.Go(s.run) || !s.transport.running.Go(s.inspectAll) {
			return broadcast.ErrClosed
		}
		s.transport.running.Go(s.watchPartitions)
		if s.transport.group != nil {
			s.transport.running.Go(s.showLag)
		}
		s.started = true
	}
	s.listeners[l.topic] = l
	s.wake(nil)
	return nil
}

// forget removes a listener. After forget returns, the listener's receiver is not called again.
func (s *subscriber) forget(l *listener) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listeners[l.topic] == l {
		delete(s.listeners, l.topic)
		l.interrupt(broadcast.ErrClosed)
		s.wake(nil)
	}
}

// end removes all listeners, fails their running Fence calls, and makes add refuse new listeners.
func (s *subscriber) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
	for _, l := range s.listeners {
		l.interrupt(broadcast.ErrClosed)
	}
	clear(s.listeners)
}

// wake interrupts the running poll, so that the polling goroutine handles a change. If note is not nil, wake first
// calls it under wakeMu to record the change.
func (s *subscriber) wake(note func()) {
	s.wakeMu.Lock()
	defer s.wakeMu.Unlock()
	if note != nil {
		note()
	}
	if s.interrupt != nil {
		s.interrupt()
	}
}

// tellLoss tells the polling goroutine that fetches have started to fail. A franz-go hook calls it.
func (s *subscriber) tellLoss() { s.wake(func() { s.lost = true }) }

// run polls the client and delivers its records, until the transport is closed.
func (s *subscriber) run() {
	for s.transport.ctx.Err() == nil {
		ctx, cancel := context.WithCancel(s.transport.ctx)
		s.wakeMu.Lock()
		s.interrupt = cancel
		lost, found := s.lost, s.found
		s.lost, s.found = false, nil
		s.wakeMu.Unlock()

		s.mu.RLock()
		if lost {
			s.cutOffAll(s.health.lastLoss())
		}
		if found != nil {
			s.apply(found)
		}
		s.settle()
		s.mu.RUnlock()
		s.assign()
		fetches := s.client.PollFetches(ctx)
		cancel()
		s.mu.RLock()
		s.take(fetches)
		s.mu.RUnlock()
		if fetches.IsClientClosed() {
			return
		}
	}
}

func (s *subscriber) cutOffAll(at time.Time) {
	for _, l := range s.listeners {
		l.cutOff(at)
	}
	s.amiss.Give()
}

// settle reports the end of an outage for each listener that has caught up, and wakes the waiting Fence calls.
func (s *subscriber) settle() {
	unsettled := false
	for _, l := range s.listeners {
		l.resume()
		l.progress.Give()
		unsettled = unsettled || l.down || l.disturbed
	}
	s.unsettled.Store(unsettled)
}

// take passes the errors and records of one poll to their listeners.
func (s *subscriber) take(fetches kgo.Fetches) {
	fetches.EachError(func(topic string, p int32, err error) {
		switch {
		case errors.Is(err, context.Canceled), errors.Is(err, kgo.ErrClientClosed):
		case topic == "": // an error without a topic affects all topics
			s.cutOffAll(time.Now())
		case s.listeners[topic] != nil && p <= partition: // a negative partition means the whole topic
			if s.listeners[topic].disturb(err) {
				// The client would retry at once, so pause the topic until a check of its offsets succeeds.
				s.client.PauseFetchTopics(topic)
			}
		}
	})
	fetches.EachRecord(func(r *kgo.Record) {
		if l := s.listeners[r.Topic]; l != nil && l.assigned && r.Partition == partition {
			l.take(r)
		}
	})
}

// apply passes an inspection's results to the listeners, and resumes fetching the topics that had no error.
func (s *subscriber) apply(found *inspection) {
	for l, before := range found.before {
		if s.listeners[l.topic] == l {
			a := found.answers[l.topic]
			if l.apply(a, before, found.began); a.err == nil {
				s.client.ResumeFetchTopics(l.topic)
			}
		}
	}
}

// assign updates the client's partition assignment. It removes the topics without a listener, and assigns new or reset
// listeners at their positions.
func (s *subscriber) assign() {
	s.mu.RLock()
	var unwanted []string
	for topic := range s.consumed {
		if l := s.listeners[topic]; l == nil || !l.assigned {
			unwanted = append(unwanted, topic)
		}
	}
	wanted := make(map[string]map[int32]kgo.Offset)
	for _, l := range s.listeners {
		if !l.assigned {
			l.assigned = true
			wanted[l.topic] = map[int32]kgo.Offset{partition: l.offset()}
		}
	}
	s.mu.RUnlock()
	if len(unwanted) > 0 {
		// Purging drops franz-go's cached topic ID, so that the client can consume a recreated topic.
		s.client.PurgeTopicsFromConsuming(unwanted...)
		s.client.ResumeFetchTopics(unwanted...)
		for _, topic := range unwanted {
			delete(s.consumed, topic)
		}
	}
	if len(wanted) == 0 {
		return
	}
	for topic := range wanted {
		s.consumed[topic] = true
	}
	s.client.AddConsumePartitions(wanted)
}

// inspectAll periodically fetches the IDs and offsets of the consumed topics, and passes them to the polling goroutine.
// It returns when the transport is closed.
func (s *subscriber) inspectAll() {
	look := time.NewTicker(inspectSoon)
	defer look.Stop()
	var last time.Time
	for {
		select {
		case <-look.C:
			if !s.unsettled.Load() && time.Since(last) < inspectPeriod {
				continue
			}
		case <-s.amiss:
		case <-s.transport.ctx.Done():
			return
		}
		last = time.Now()
		found := &inspection{began: last, before: make(map[*listener]standing)}
		s.mu.RLock()
		topics := make([]string, 0, len(s.listeners))
		for topic, l := range s.listeners {
			topics = append(topics, topic)
			found.before[l] = l.standing()
		}
		s.mu.RUnlock()
		if len(topics) == 0 {
			continue
		}
		found.answers = inspect(s.transport.ctx, s.client, topics)
		for topic, a := range found.answers {
			if errors.Is(a.err, errMissing) && !s.transport.options.Existing {
				// The topic was deleted. Recreate it, so that publishers can continue. The next check finds the new
				// topic's offsets.
				_ = makeTopic(s.transport.ctx, s.client, topic, s.transport.options)
			}
		}
		if s.unsettled.Load() {
			s.transport.tryFetch(s.transport.ctx, found.answers)
		} else {
			s.offer(found)
		}
		s.wake(func() { s.found = found })
	}
}
