package broadcasttest

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
)

// A ledger records the messages that the broker accepted during a scenario, to compare them with the messages and gaps
// that the subscribers received.
type ledger struct {
	mu        sync.Mutex
	published map[string][]uint64 // by origin: the payload numbers of its accepted messages, ascending
	spans     map[string][]span   // by origin: when each of those Publish calls began and ended
}

func newLedger() *ledger {
	return &ledger{published: make(map[string][]uint64), spans: make(map[string][]span)}
}

// numbered returns the payload of a publisher's nth message. The test chooses n, which is independent of Message.Seq.
func numbered(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

func numberOf(m broadcast.Message) uint64 { return binary.BigEndian.Uint64(m.Payload) }

// publish publishes the message with payload number n, and records it if the broker accepts it.
func (l *ledger) publish(ctx context.Context, bus *broadcast.Bus, topic string, n uint64) error {
	began := moments.Add(1)
	err := bus.Publish(ctx, broadcast.Message{Topic: topic, Payload: numbered(n)})
	if err == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.published[bus.Origin()] = append(l.published[bus.Origin()], n)
		l.spans[bus.Origin()] = append(l.spans[bus.Origin()], span{began, moments.Add(1)})
	}
	return err
}

// pace is the time between two messages of a publisher.
func (s *suite) pace() time.Duration {
	if s.config.VirtualTime {
		// Publish less often: virtual time drops no ticks, so each simulated second of a fault costs CPU time.
		return s.scaled(10 * time.Millisecond)
	}
	return s.scaled(time.Millisecond)
}

// An account counts the delivered and lost messages of a scenario, summed over all subscribers.
type account struct {
	published, delivered, reported int
	unreported                     []string
	gaps                           []broadcast.Gap
}

// String formats the counts for the test log.
func (a account) String() string {
	return fmt.Sprintf("published=%d delivered=%d reported=%d unreported=%d",
		a.published, a.delivered, a.reported, len(a.unreported))
}

// audit compares the accepted messages with what the subscribers recorded. A lost message counts as reported only if
// gaps cover all missing sequence numbers around it. Those gaps must have arrived between the two neighboring delivered
// messages: a gap elsewhere does not count.
func (l *ledger) audit(recorders ...*Recorder) account {
	l.mu.Lock()
	defer l.mu.Unlock()
	var a account
	for subscriber, r := range recorders {
		events, _ := r.snapshot()
		for origin, numbers := range l.published {
			l.auditOrigin(&a, subscriber, events, origin, numbers)
		}
	}
	return a
}

func (l *ledger) auditOrigin(a *account, subscriber int, events []event, origin string, numbers []uint64) {
	a.published += len(numbers)
	var before uint64    // sequence number of the last delivered message
	var missing []uint64 // payload numbers of the accepted messages that were skipped since that delivery
	var gaps []broadcast.Gap
	next := 0
	settle := func(after uint64) {
		if len(missing) == 0 {
			return
		}
		// Gaps must cover all sequence numbers between two deliveries. Before the first delivery or after the last,
		// they must cover one number for each missing message.
		from, to := before+1, after-1
		switch count := uint64(len(missing)); {
		case after == 0:
			to = before + count
		case before == 0:
			from = max(1, after-min(after, count))
		}
		for n := from; n <= to; n++ {
			if !slices.ContainsFunc(gaps, func(gap broadcast.Gap) bool { return gap.Covers(origin, n) }) {
				a.unreported = append(a.unreported, fmt.Sprintf("subscriber %d: %d of %s, numbers %d to %d, sequence %d to %d, gaps there: %v",
					subscriber, len(missing), origin, missing[0], missing[len(missing)-1], from, to, gaps))
				missing = missing[:0]
				return
			}
		}
		a.reported += len(missing)
		missing = missing[:0]
	}
	for _, e := range events {
		if e.gap.Reason != 0 {
			gaps = append(gaps, e.gap)
			continue
		}
		if e.message.Origin != origin {
			continue
		}
		n := numberOf(e.message)
		for next < len(numbers) && numbers[next] < n {
			missing = append(missing, numbers[next])
			next++
		}
		settle(e.message.Seq)
		if next < len(numbers) && numbers[next] == n {
			a.delivered++
			next++
		}
		before, gaps = e.message.Seq, gaps[:0]
	}
	missing = append(missing, numbers[next:]...)
	settle(0)
}

// balance waits until every accepted message has been delivered or reported as lost, and logs the counts. It fails the
// test on a timeout, or if a fence succeeded before an earlier message was handled.
func (s *suite) balance(l *ledger, fault string, recorders ...*Recorder) account {
	s.Helper()
	// Wait long: a heartbeat reveals a loss, and several heartbeats in a row may be lost too.
	patience := s.scaled(s.config.Patience)
	deadline := time.After(patience)
	look := time.Tick(20 * time.Millisecond)
	for {
		a := l.audit(recorders...)
		late := false
		if len(a.unreported) > 0 {
			select {
			case <-look:
				continue
			case <-deadline:
				late = true
			}
		}
		fences := 0
		for _, r := range recorders {
			succeeded, passed := l.auditFences(r)
			if fences += succeeded; len(passed) > 0 {
				s.Errorf("a fence succeeded before %d acknowledged messages were handled or reported, such as %s", len(passed), passed[0])
			}
			a.gaps = append(a.gaps, r.Gaps()...)
			r.checkOrder(s)
		}
		s.Logf("accounting: transport=%s fault=%s nodes=%d %v fences=%d gaps=%s", s.config.Name, fault, s.nodes, a, fences, gapCounts(a.gaps))
		if late {
			for _, line := range a.unreported[:min(10, len(a.unreported))] {
				s.Error(line)
			}
			s.Fatalf("%d losses were not reported within %v", len(a.unreported), patience)
		}
		return a
	}
}
