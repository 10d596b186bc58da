package readthrough

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/telemetry"
)

// A Rejection says why a fetched or loaded value was not stored.
type Rejection struct {
	Reason string
	At     time.Time
}

// Rejections remembers the last rejection of some keys, for Explain.
type Rejections struct{ lastByKey[Rejection] }

func (r *Rejections) note(k localcache.Key, reason string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.put(k, Rejection{Reason: reason, At: time.Now()})
}

// Reject records why a value was not cached or served, for Explain.
func (n *Notes) Reject(k localcache.Key, reason string) { n.Rejections.note(k, reason) }

func (st *Storer) noteUnstored(k localcache.Key, reason error) {
	st.Counts.Unstored.Add(1)
	switch {
	case errors.Is(reason, errBusDown):
		st.Rejections.note(k, "the bus was down, so the load was kept only for Options.MaxStaleness")
	case reason != nil:
		st.Rejections.note(k, "Redis did not store what was loaded: "+reason.Error())
	default:
		st.Rejections.note(k, "the key was written while it was loaded")
	}
}

// A StaleAnswer describes an answer that may be older than the staleness bound. The root package documents the fields.
type StaleAnswer struct {
	Option string
	Age    time.Duration
	Reason error
	At     time.Time
}

// StaleAnswers remembers the last stale answer of some keys, for Explain.
type StaleAnswers struct{ lastByKey[StaleAnswer] }

// note records a stale answer for Explain, unless the lock is taken. During an outage every hit calls note, and a hit
// must not block.
func (s *StaleAnswers) note(k localcache.Key, answer StaleAnswer) {
	if !s.mu.TryLock() {
		return
	}
	defer s.mu.Unlock()
	s.put(k, answer)
}

// staleOption returns the name of the option that allows a stale answer with this reason. It returns "" for an L1 that
// gets no invalidations, because that has no staleness bound to exceed.
//
//nolint:errorlint // a loader's error may wrap either reason
func staleOption(reason error) string {
	if _, degraded := reason.(degradedError); degraded {
		return ""
	}
	if reason == errs.ErrDisconnected {
		return "ServeStale"
	}
	return "FailSafe"
}

// noteStale remembers the stale answers of a batch, and returns the oldest.
func (p *Pipeline) noteStale(batch []keyRead) (oldest StaleAnswer, found bool) {
	for i := range batch {
		result := &batch[i].answer
		if !result.Stale {
			continue
		}
		option := staleOption(result.Reason)
		if option == "" {
			continue
		}
		answer := StaleAnswer{Option: option, Age: result.Age, Reason: result.Reason, At: time.Now()}
		p.StaleAnswers.note(batch[i].Hash, answer)
		if !found || answer.Age > oldest.Age {
			oldest, found = answer, true
		}
	}
	return oldest, found
}

// reportStale shows the stale answers of a batch in its span and in Explain.
func (p *Pipeline) reportStale(span telemetry.Get, batch []keyRead) {
	oldest, found := p.noteStale(batch)
	if found {
		span.SetStale(oldest.Option, oldest.Age)
	}
}

// reportStaleHits is reportStale for a batch that L1 has answered. Hits normally have no trace span, so it starts a
// span only if an answer is stale.
func (p *Pipeline) reportStaleHits(ctx context.Context, batch []keyRead) {
	oldest, found := p.noteStale(batch)
	if !found || !p.Telemetry.Sampled(ctx) {
		return
	}
	_, span := p.Telemetry.StartGet(ctx, p.Keys.Cache)
	if p.TraceKeys && len(batch) == 1 {
		span.SetKey(p.Keys.Full(batch[0].Key))
	}
	span.SetStale(oldest.Option, oldest.Age)
	span.End(nil)
}

// lastByKey remembers the last event of some keys, for Explain.
type lastByKey[T Rejection | StaleAnswer] struct {
	mu   sync.Mutex
	last map[localcache.Key]T
}

// maxExplained limits the memory for Explain: a lastByKey with this many keys forgets all of them.
const maxExplained = 512

// put records the last event of a key. The caller holds mu.
func (l *lastByKey[T]) put(k localcache.Key, event T) {
	if len(l.last) >= maxExplained {
		clear(l.last)
	}
	lists.Put(&l.last, k, event)
}

// Of returns the last event of a key, or nil.
func (l *lastByKey[T]) Of(k localcache.Key) *T {
	l.mu.Lock()
	defer l.mu.Unlock()
	if last, ok := l.last[k]; ok {
		return &last
	}
	return nil
}
