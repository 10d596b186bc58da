package nearcachetest

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

// AssertNotStalerThan starts to poll the key on each node, until Stop or the end of the test. Meanwhile the test writes
// with [Staleness.Write], and may inject any faults. The test fails if a read returns a value whose overwrite was
// acknowledged more than bound before the read began.
//
// A missing item, or a value that did not come from Write, counts as older than the first write. Other failed reads are
// ignored. The test also fails if a node never answers or no value is ever overwritten, because the assertion has then
// checked nothing.
func AssertNotStalerThan[V any, K comparable](
	t testing.TB, bound time.Duration, key K, nodes ...ReaderOf[K, V],
) *Staleness[V] {
	t.Helper()
	if len(nodes) == 0 {
		t.Fatalf("nearcachetest: AssertNotStalerThan needs a node to read from")
	}
	s := &Staleness[V]{
		t: t, bound: bound, key: fmt.Sprint(key), nodes: make([]watched, len(nodes)), progress: make(chan struct{}),
	}
	s.ctx, s.cancel = context.WithCancel(context.WithoutCancel(t.Context()))
	for i, node := range nodes {
		get := func() (V, error) { return node.Get(s.ctx, key) }
		s.reading.Go(func() { s.read(i, get) })
	}
	t.Cleanup(func() { s.Stop() })
	return s
}

// Staleness is a running assertion: see [AssertNotStalerThan].
type Staleness[V any] struct {
	t     testing.TB
	bound time.Duration
	key   string // for messages

	ctx     context.Context // for the polling reads; Stop cancels it
	cancel  context.CancelFunc
	reading sync.WaitGroup
	writing sync.Mutex // serializes the calls of Write, so that their order is known

	mu       sync.Mutex
	writes   []written[V]
	nodes    []watched
	progress chan struct{} // closed and replaced after each read, to wake Stop

	stopping sync.Once
	report   StalenessReport
}

// A StalenessReport summarizes the reads of an assertion.
type StalenessReport struct {
	Reads  int           // answered reads, over all nodes
	Stale  int           // reads that exceeded the bound
	Oldest time.Duration // the greatest staleness of any read
}

// written records one call of Write.
type written[V any] struct {
	value V
	at    time.Time // when the write was acknowledged; zero if it is running or has failed
	doubt bool      // the write returned an error, so it may or may not take effect
}

// watched holds the results of polling one node.
type watched struct {
	reads   int
	stale   int
	covered time.Time // the start of the last read that returned a value or ErrNotFound
	err     error     // the error of the last failed read
}

// Write calls write, records it, and returns its error. The function must store value where the nodes read it, and
// return once that is acknowledged. A value whose write has failed never counts as stale.
//
// The key must have no other writer, and each value must be unique. A repeated value ends the test.
func (s *Staleness[V]) Write(value V, write func() error) error {
	s.t.Helper()
	s.writing.Lock()
	defer s.writing.Unlock()
	s.mu.Lock()
	again := s.find(value) >= 0
	if !again {
		s.writes = append(s.writes, written[V]{value: value})
	}
	s.mu.Unlock()
	if again {
		s.t.Fatalf("nearcachetest: %s is written twice: use unique values, so that stale reads can be recognized", describe(value, nil))
	}
	err := write()
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	this := &s.writes[len(s.writes)-1]
	if this.doubt = err != nil; !this.doubt {
		this.at = now
	}
	return err
}

// Stop ends the assertion and returns its report. It first waits until the bound has passed since the last write, and
// reads each node once more, to detect a lost invalidation. The test fails if a node does not answer. Stop also runs
// when the test ends, and further calls return the same report.
func (s *Staleness[V]) Stop() StalenessReport {
	s.t.Helper()
	s.stopping.Do(s.stop)
	return s.report
}

func (s *Staleness[V]) stop() {
	s.t.Helper()
	s.readOn()
	s.cancel()
	s.reading.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	failed := s.t.Failed()
	for i, n := range s.nodes {
		s.report.Reads += n.reads
		s.report.Stale += n.stale
		if n.reads == 0 && !failed {
			s.t.Errorf("nearcachetest: node %d never answered a read of %.100q: %v", i, s.key, n.err)
		}
	}
	if _, ok := s.lastWrite(); !ok && !failed {
		s.t.Errorf("nearcachetest: %.100q was never overwritten, so nothing was checked: call Write", s.key)
	}
	if s.report.Stale > 0 {
		s.t.Errorf("nearcachetest: %d of %d reads of %.100q were stale, by up to %v: the bound is %v",
			s.report.Stale, s.report.Reads, s.key, s.report.Oldest, s.bound)
	}
}

// readOn waits until every node has answered a read that began more than the staleness bound after the last write. Only
// such a read can reveal that the write's invalidation was lost.
func (s *Staleness[V]) readOn() {
	s.t.Helper()
	deadline := time.After(s.bound + patience)
	for {
		s.mu.Lock()
		behind, progress := s.behind(), s.progress
		s.mu.Unlock()
		if behind < 0 {
			return
		}
		select {
		case <-progress:
		case <-deadline:
			s.mu.Lock()
			defer s.mu.Unlock()
			s.t.Errorf("nearcachetest: node %d has not answered a read of %.100q since the last write: %v", behind, s.key, s.nodes[behind].err)
			return
		}
	}
}

// behind returns the index of a node that has not yet answered a read that began more than the staleness bound after
// the last write. It returns -1 if there is no such node.
func (s *Staleness[V]) behind() int {
	last, ok := s.lastWrite()
	if !ok {
		return -1
	}
	return slices.IndexFunc(s.nodes, func(n watched) bool { return n.covered.Sub(last) <= s.bound })
}

// lastWrite returns when the last successful write was acknowledged. ok is false if no write has succeeded.
func (s *Staleness[V]) lastWrite() (at time.Time, ok bool) {
	for _, w := range slices.Backward(s.writes) {
		if !w.at.IsZero() {
			return w.at, true
		}
	}
	return at, false
}

// read polls one node until the assertion stops.
func (s *Staleness[V]) read(i int, get func() (V, error)) {
	for {
		began := time.Now()
		value, err := get()
		if s.ctx.Err() != nil {
			return
		}
		s.judge(i, began, value, err)
		if background.Pause(s.ctx, pace(s.bound)) != nil {
			return
		}
	}
}

// judge records the result of one read on node i. It fails the test if the value was staler than the bound allows.
func (s *Staleness[V]) judge(i int, began time.Time, value V, err error) {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.progress)
	s.progress = make(chan struct{})
	node := &s.nodes[i]
	version := -1
	switch {
	case err == nil:
		version = s.find(value)
	case !errors.Is(err, nearcache.ErrNotFound):
		node.err = err
		return
	}
	node.reads++
	node.covered = began
	age, by := s.overwritten(version, began)
	s.report.Oldest = max(s.report.Oldest, age)
	if age <= s.bound {
		return
	}
	if node.stale++; node.stale == 1 {
		s.t.Errorf("nearcachetest: node %d answered a read of %.100q with %s, %v after %s had replaced it: the bound is %v",
			i, s.key, describe(value, err), age, describe(s.writes[by].value, nil), s.bound)
	}
}

// find returns the index in s.writes of the write that stored value, or -1.
func (s *Staleness[V]) find(value V) int {
	for i, w := range slices.Backward(s.writes) {
		if reflect.DeepEqual(w.value, value) {
			return i
		}
	}
	return -1
}

// overwritten returns how stale a read was: the time from the next acknowledged write until the read began. version is
// the index in s.writes of the value that was read, or -1 if Write did not store it. by is the index of that next
// write.
func (s *Staleness[V]) overwritten(version int, began time.Time) (age time.Duration, by int) {
	if version >= 0 && s.writes[version].doubt {
		return 0, by
	}
	for i := version + 1; i < len(s.writes); i++ {
		if at := s.writes[i].at; !at.IsZero() {
			return max(began.Sub(at), 0), i
		}
	}
	return 0, by
}

// String returns the report in one line.
func (r StalenessReport) String() string {
	return fmt.Sprintf("%d reads, %d of them stale; the oldest value had been overwritten for %v", r.Reads, r.Stale, r.Oldest)
}
