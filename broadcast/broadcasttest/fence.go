package broadcasttest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
)

// FenceDeclarer is a Harness that declares whether its transports have a fence. The suite fails if they behave
// otherwise. With any other Harness, a transport must have a fence exactly if it is a broadcast.Fencer.
type FenceDeclarer interface{ HasFence() bool }

// FenceExcluder is a Harness with faults that a fence cannot detect. Those are the undetectable losses that package
// broadcast documents, and a replaced leader that still answers. fault is the fault's name in the test log. For an
// excluded fault, the suite calls Fence only after delivery has resumed.
type FenceExcluder interface{ ExcludesFence(fault string) bool }

// moments is a logical clock that orders Publish calls, handler calls and fences. Unlike real time, it has no ties.
var moments atomic.Uint64

// A span is the start and the end of a successful call, on the logical clock moments.
type span struct{ began, ended uint64 }

// hasFence reports whether a transport of the harness must have a fence.
func (s *suite) hasFence(transport broadcast.Transport) bool {
	if declarer, ok := s.harness.(FenceDeclarer); ok {
		return declarer.HasFence()
	}
	_, ok := transport.(broadcast.Fencer)
	return ok
}

// tryFence calls Fence on the recorder's subscription, and records a successful call for auditFences.
func (r *Recorder) tryFence(ctx context.Context) error {
	began := moments.Add(1)
	if err := r.subscription.Fence(ctx); err != nil {
		return err
	}
	ended := moments.Add(1)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fences = append(r.fences, span{began, ended})
	return nil
}

// fencing calls Fence in a background loop, if the transport has a fence. finish stops the loop, and then requires one
// more fence to succeed.
func (s *suite) fencing(r *Recorder) (finish func()) {
	if !s.fences {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for pace := time.Tick(5 * s.pace()); ctx.Err() == nil; {
			_ = r.tryFence(ctx) // a fence may fail during a fault
			select {
			case <-pace:
			case <-ctx.Done():
			}
		}
	})
	stop := func() {
		cancel()
		running.Wait()
	}
	s.Cleanup(stop)
	return func() {
		s.Helper()
		stop()
		s.fenced(r)
	}
}

// fencingUnder is like fencing, but skips the background loop if the harness excludes the fault from fences.
func (s *suite) fencingUnder(fault string, r *Recorder) (finish func()) {
	if excluder, ok := s.harness.(FenceExcluder); ok && excluder.ExcludesFence(fault) {
		s.Logf("transport=%s fault=%s is excluded from the fence while it lasts", s.config.Name, fault)
		return func() { s.fenced(r) }
	}
	return s.fencing(r)
}

// fenced waits for a fence to succeed, if the transport has one.
func (s *suite) fenced(r *Recorder) {
	s.Helper()
	if !s.fences {
		return
	}
	for ctx := s.patient(); ; time.Sleep(20 * time.Millisecond) {
		err := r.tryFence(ctx)
		if err == nil {
			return
		}
		if ctx.Err() != nil || errors.Is(err, broadcast.ErrNoFence) {
			s.Fatalf("a transport that must have a fence gave %v", err)
		}
	}
}

// unfenced fails the test if a fence succeeds now. when describes the situation in the failure message.
func (s *suite) unfenced(r *Recorder, when string) {
	s.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	if r.tryFence(ctx) == nil {
		s.Errorf("a fence succeeded %s", when)
	}
}

// auditFences returns the number of a recorder's successful fences, and the messages for which a fence succeeded too
// early. A message must be handled before the end of each fence that began after its acknowledgement. For a lost
// message, a gap with MustFlush counts instead, unless the gap arrived before the message was published.
func (l *ledger) auditFences(r *Recorder) (fences int, passed []string) {
	events, _ := r.snapshot()
	r.mu.Lock()
	spans := slices.Clone(r.fences) // in order, because only one goroutine at a time records fences
	r.mu.Unlock()
	if len(spans) == 0 {
		return 0, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for origin, numbers := range l.published {
		delivered, flushes := make(map[uint64]uint64), []uint64(nil)
		for _, e := range events {
			switch {
			case e.gap.Reason == 0 && e.message.Origin == origin:
				delivered[numberOf(e.message)] = e.at
			case e.gap.Reason != 0 && e.gap.MustFlush() && (e.gap.Origin == "" || e.gap.Origin == origin):
				flushes = append(flushes, e.at)
			}
		}
		for i, n := range numbers {
			publish := l.spans[origin][i]
			next := sort.Search(len(spans), func(i int) bool { return spans[i].began > publish.ended })
			if next == len(spans) {
				break
			}
			handled, came := delivered[n]
			if flush, _ := slices.BinarySearch(flushes, publish.began); !came && flush < len(flushes) {
				handled = flushes[flush]
			}
			if handled == 0 || handled > spans[next].ended {
				passed = append(passed, fmt.Sprintf("number %d of %s (delivered later: %t)", n, origin, came))
			}
		}
	}
	return len(spans), passed
}

// fence checks that on a healthy network each fence succeeds, waits for all earlier messages, and sends nothing to
// other nodes.
func (s *suite) fence() {
	const rounds = 50
	topic, l := s.topic(), newLedger()
	quiet := func(o *broadcast.Options) { o.Heartbeat = time.Minute }
	publisher, subscriber, bystander := s.node(quiet), s.node(quiet), s.node(quiet)
	r := s.listen(subscriber, topic)
	if !s.fences {
		if err := r.tryFence(s.patient()); !errors.Is(err, broadcast.ErrNoFence) {
			s.Errorf("a transport that is said to have no fence gave %v, want ErrNoFence", err)
		}
		s.Logf("accounting: transport=%s has no fence", s.config.Name)
		return
	}
	s.check(r.tryFence(s.patient())) // a fence must also work on a topic that has never had a message
	for n := range uint64(rounds) {
		s.check(l.publish(s.patient(), publisher.Bus, topic, n+1))
		s.check(r.tryFence(s.patient()))
	}
	if a := s.balance(l, "none", r); a.reported > 0 || lost(a.gaps) {
		s.Errorf("fences on a healthy network caused the gaps %v", a.gaps)
	}

	other := s.listen(bystander, topic)
	s.each(slices.Repeat([]node{subscriber}, 4), func(int, node) {
		for range rounds / 2 {
			s.check(r.subscription.Fence(s.patient()))
		}
	})
	s.check(other.tryFence(s.patient()))
	if stats := bystander.Stats(); stats.FramesHeard >= rounds/2 || stats.Refused != (broadcast.Refused{}) {
		s.Errorf("another node's fences delivered %d frames, and %+v that were refused", stats.FramesHeard, stats.Refused)
	}
	s.check(r.subscription.Close(s.patient()))
	if err := r.tryFence(s.patient()); !errors.Is(err, broadcast.ErrClosed) {
		s.Errorf("a fence after Close gave %v, want ErrClosed", err)
	}
}
