package readthrough

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Lookup is a key with the result of the first look at L1.
type Lookup[V any] struct {
	Key    string
	Hash   localcache.Key
	Found  *Record[V]
	Result localcache.Result
}

// A Result is the answer for one key. The fields mean what they mean in the root package's Item.
type Result[V any] struct {
	Value               V
	Err                 error
	Stale, Revalidating bool
	Age                 time.Duration
	Reason              error
}

// A Failure is the error of one key of a batch.
type Failure struct {
	Key string
	Err error
}

// A slot is one key of a read. Only the reader's goroutine uses it.
type slot[V any] struct {
	Lookup[V]
	answer   Result[V]
	answered bool
	flight   *flight[V]
	leads    bool
}

func (s *slot[V]) setAnswer(answer Result[V]) { s.answer, s.answered = answer, true }

// A read is a batch on its way through the stages after local. Its flights may outlive its caller.
type read[V any] struct {
	*Pipeline[V]
	plan     plan[V]
	ctx      context.Context   // the caller's, which only the caller's goroutine may use: see caller.go
	span     trace.SpanContext // the caller's
	timeouts send.Timeouts
	queue    queue[V]
	caller   caller[V]
	waiting  waiting[V]
	single   [1]slot[V] // the batch of runSlot
}

// Look is the first look at L1.
func (p *Pipeline[V]) Look(key string, q Query) Lookup[V] {
	l := Lookup[V]{Key: key, Hash: p.View.Key(key)}
	l.Found, l.Result = p.View.Get(l.Hash, q.Began, q.NotBefore)
	return l
}

// Get reads one item after the first look, whatever that found. caller is the reader's own loader, or nil.
func (p *Pipeline[V]) Get(ctx context.Context, l Lookup[V], q Query, caller LoadFunc[V]) Result[V] {
	batch := [1]slot[V]{{Lookup: l}}
	s := &batch[0]
	if l.Result == localcache.Hit && !l.Found.Absent {
		p.serve(ctx, s, q, caller)
		p.refreshHit(ctx, l, q, caller)
	} else if pl := p.planRead(ctx, q, caller, false); p.local(ctx, &pl, q, batch[:]) > 0 {
		ctx, span := p.Node.Telemetry.StartGet(ctx, p.Keys.Cache)
		if p.TraceKeys {
			span.SetKey(p.Keys.Full(l.Key))
		}
		p.runSlot(ctx, &pl, span.SpanContext(), s)
		p.serveStale(ctx, &pl, q, batch[:])
		p.reportStale(span, batch[:])
		span.End(errs.Failure(s.answer.Err))
	} else if s.answer.Stale {
		p.reportStaleHits(ctx, batch[:])
	}
	if s.answer.Err == nil {
		s.answer.Value = p.CopyForReader(s.answer.Value)
	} else if q.flags&nested != 0 && errors.Is(s.answer.Err, errs.ErrNotFound) {
		inflight.NoteAbsence(ctx)
	}
	return s.answer
}

// Cached returns the value of a key if L1 answers at once. Otherwise the caller must read the key, which counts the miss.
func (p *Pipeline[V]) Cached(ctx context.Context, key string, o Options) (value V, ok bool) {
	q := p.Query(ctx, o)
	l := p.Look(key, q)
	if l.Result != localcache.Hit || l.Found.Absent {
		p.Counts.LookedBefore.Add(1)
		return value, false
	}
	if p.NeedsHooks(q, l.Found) {
		p.Served(ctx, l, q, nil)
		p.refreshHit(ctx, l, q, nil)
	}
	return l.Found.Value, true
}

// GetMany reads several items. A key without an item is neither in items nor in failures.
// stale describes the oldest stale answer. Its Reason is nil if there is none.
func (p *Pipeline[V]) GetMany(
	ctx context.Context, keys []string, o Options,
) (items map[string]V, failures []Failure, stale inflight.Staleness) {
	q := p.Query(ctx, o)
	items = make(map[string]V, len(keys))
	var batch []slot[V]
	var due []DueItem
	for i, key := range keys {
		hash := p.View.Key(key)
		found, result := p.View.Get(hash, q.Began, q.NotBefore)
		if result == localcache.Hit && !found.Absent {
			if p.NeedsHooks(q, found) {
				l := Lookup[V]{key, hash, found, result}
				p.Served(ctx, l, q, nil)
				due = appendDue(due, l, q)
			}
			items[key] = p.CopyForReader(found.Value)
		} else if _, duplicate := items[key]; !duplicate {
			items[key] = *new(V)          // a placeholder, to find duplicates
			if len(batch) == cap(batch) { // append's small steps would allocate five times the final size
				batch = slices.Grow(batch, min(len(keys)-i, max(3*len(batch), 16)))
			}
			batch = append(batch, slot[V]{Lookup: Lookup[V]{key, hash, found, result}})
		}
	}
	due = p.refreshHits(ctx, due, nil)
	if len(batch) > 0 {
		p.readMany(ctx, p.planRead(ctx, q, nil, true), q, batch)
	}
	p.refreshInCall(ctx, due, nil)
	for i := range batch {
		s := &batch[i]
		if s.answer.Stale && s.answer.Age >= stale.Age {
			stale = inflight.Staleness{Age: s.answer.Age, Reason: s.answer.Reason}
		}
		if s.answer.Err == nil {
			items[s.Key] = p.CopyForReader(s.answer.Value)
			continue
		}
		delete(items, s.Key)
		if errs.Failure(s.answer.Err) != nil {
			failures = append(failures, Failure{s.Key, s.answer.Err})
		} else if q.flags&nested != 0 {
			inflight.NoteAbsence(ctx)
		}
	}
	return items, failures, stale
}

// readMany answers a batch after the first look at L1.
func (p *Pipeline[V]) readMany(ctx context.Context, pl plan[V], q Query, batch []slot[V]) {
	missing := p.local(ctx, &pl, q, batch)
	if missing == 0 {
		p.reportStaleHits(ctx, batch)
		return
	}
	ctx, span := p.Node.Telemetry.StartGet(ctx, p.Keys.Cache)
	span.SetKeyCount(missing)
	p.run(ctx, pl, span.SpanContext(), batch)
	p.serveStale(ctx, &pl, q, batch)
	if pl.warms {
		p.warm(ctx, pl, span.SpanContext(), batch)
	}
	p.reportStale(span, batch)
	span.End(firstFailure(batch))
}

// run answers the open slots of a batch from Redis, the loader and fail-safe.
func (p *Pipeline[V]) run(ctx context.Context, pl plan[V], span trace.SpanContext, batch []slot[V]) {
	r := &read[V]{Pipeline: p, plan: pl, ctx: ctx, span: span}
	r.runStages(batch)
}

// runSlot is run for one slot, which stays on its caller's stack. Most misses start no goroutine, so their read is reused.
func (p *Pipeline[V]) runSlot(ctx context.Context, pl *plan[V], span trace.SpanContext, s *slot[V]) {
	r, ok := p.spareReads.Get().(*read[V])
	if !ok {
		r = new(read[V])
	}
	r.Pipeline, r.plan, r.ctx, r.span = p, *pl, ctx, span
	r.single[0] = *s
	r.runStages(r.single[:])
	*s = r.single[0]
	if r.caller.stayedAlone() {
		*r = read[V]{}
		p.spareReads.Put(r)
	}
}

func (r *read[V]) runStages(batch []slot[V]) {
	r.caller.batch = batch
	r.queue.long = len(batch) > r.batchSize()
	defer r.leave()
	hasLastGood := func(s slot[V]) bool { return r.FailSafe.Peek(s.Hash).Value != nil }
	if r.plan.softDeadline != 0 && !slices.ContainsFunc(batch, hasLastGood) {
		r.plan.softDeadline = 0
	}
	if r.plan.inputs != nil {
		defer r.recordMisses(r.plan.inputs, r.plan.NotBefore, batch)()
	}
	for again := true; again; {
		// The read starts all its own flights before it waits for another reader's, so two reads never wait for each other.
		r.start(batch)
		again = r.answer(batch)
	}
}

// firstFailure returns the first error of a key that L1 did not answer.
func firstFailure[V any](batch []slot[V]) error {
	for i := range batch {
		if err := errs.Failure(batch[i].answer.Err); err != nil && batch[i].flight != nil {
			return err
		}
	}
	return nil
}
