package readthrough

import (
	"cmp"
	"context"
	"slices"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Lookup is a key with the result of the first look at L1.
type Lookup struct {
	Key    string
	Hash   localcache.Key
	Found  *Record
	Result localcache.Result
}

// A Result is the answer for one key. The fields mean what they mean in the root package's Item.
type Result struct {
	Value               erased.Value
	Err                 error
	Source              Source
	Stale, Revalidating bool
	Age                 time.Duration
	Reason              error
}

// A Failure is the error of one key of a batch.
type Failure struct {
	Key string
	Err error
}

// A keyRead is the state of one key in a read. Only the reader's goroutine uses it.
type keyRead struct {
	Lookup
	answer   Result
	answered bool
	flight   *flight
	leads    bool
	hedge    *flight // the flight of the key's hedged load, or nil
	early    bool    // the answer did not come from flight, but from a hedged load, for example

	leftBatch bool // the key has had its second try after a larger batch failed
}

func (s *keyRead) setAnswer(answer Result) { s.answer, s.answered = answer, true }

func (s *keyRead) answerEarly(answer Result) {
	s.setAnswer(answer)
	s.early = true
}

// A read is a batch of keys that L1 did not answer, on its way through Redis and the loader. Its flights may outlive
// its caller.
type read struct {
	*Pipeline
	plan      plan
	ctx       context.Context   // the caller's context; only the caller's goroutine may use it: see caller.go
	span      trace.SpanContext // the caller's
	beganAt   uint64            // Pipeline.clock when the read began
	timeouts  send.Timeouts
	queue     queue
	caller    caller
	waiting   waiting
	hedgeRead *read      // the read that runs this read's hedged loads, or nil
	single    [1]keyRead // holds the key of runSingle, which saves an allocation
}

// Look is the first look at L1.
func (p *Pipeline) Look(key string, q Query) Lookup {
	l := Lookup{Key: key, Hash: p.View.Key(key)}
	l.Found, l.Result = p.View.Get(l.Hash, q.Began, q.NotBefore)
	return l
}

// Get reads one item, given the result of the first look at L1. caller is the reader's own loader, or nil. Other
// readers share the returned value.
func (p *Pipeline) Get(ctx context.Context, l Lookup, q Query, caller Loader) Result {
	batch := [1]keyRead{{Lookup: l}}
	s := &batch[0]
	if IsHit(l.Found, l.Result) {
		p.serve(ctx, s, q, caller)
		p.refreshHit(ctx, l, q, caller)
	} else if pl := p.planRead(ctx, q, caller, 1, false); p.local(ctx, &pl, q, batch[:]) > 0 {
		traced, span := p.Node.Telemetry.StartGet(ctx, p.Keys.Cache)
		if p.TraceKeys {
			span.SetKey(p.Keys.Full(l.Key))
		}
		p.runSingle(traced, &pl, span.SpanContext(), s)
		p.serveStale(traced, &pl, q, batch[:])
		p.reportStale(span, batch[:])
		p.reportMisses(batch[:])
		span.End(errs.Failure(s.answer.Err))
		p.refreshInCall(ctx, appendFetched(nil, batch[:]), caller)
	} else if s.answer.Stale {
		p.reportStaleHits(ctx, batch[:])
	}
	if s.answer.Err != nil {
		s.answer.Err = p.handOut(ctx, q, s.answer.Err)
	}
	return s.answer
}

// reportMisses passes the misses of an answered batch to the hook Missed.
func (p *Pipeline) reportMisses(batch []keyRead) {
	for i := range batch {
		if s := &batch[i]; s.Result != localcache.Hit && p.Missed != nil {
			p.Missed(s.Key, s.answer.Err)
		}
	}
}

// handOut converts the error of one key for its reader. If the reader is a loader, handOut records the error there too.
// That loader may return the error, and its own cache must then know that it may concern another item: see
// mayConcernOneKey.
func (p *Pipeline) handOut(ctx context.Context, q Query, err error) error {
	if q.flags&nested != 0 {
		inflight.NoteAbsence(ctx)
	}
	return p.Errors.ForReader(err)
}

// run answers the unanswered keys of a batch from Redis, the loader and fail-safe.
func (p *Pipeline) run(ctx context.Context, pl plan, span trace.SpanContext, batch []keyRead) {
	r := &read{Pipeline: p, plan: pl, ctx: ctx, span: span}
	r.runStages(batch)
}

// runSingle is run for one key, with fewer allocations. It copies the keyRead, which can so stay on the caller's stack.
// It also reuses the read if no goroutine was started, as in most misses.
func (p *Pipeline) runSingle(ctx context.Context, pl *plan, span trace.SpanContext, s *keyRead) {
	r, ok := p.spareReads.Get().(*read)
	if !ok {
		r = new(read)
	}
	r.Pipeline, r.plan, r.ctx, r.span = p, *pl, ctx, span
	r.single[0] = *s
	r.runStages(r.single[:])
	*s = r.single[0]
	if r.caller.stayedAlone() {
		*r = read{}
		p.spareReads.Put(r)
	}
}

func (r *read) runStages(batch []keyRead) {
	r.plan.reader = cmp.Or(r.plan.reader, r)
	r.caller.batch, r.beganAt = batch, r.clock.Load()
	r.queue.long = len(batch) > r.batchSize()
	defer r.leave()
	hasLastGood := func(s keyRead) bool { return !r.FailSafe.Peek(s.Hash).Value.Empty() }
	if r.plan.budget.fallBack != 0 && !slices.ContainsFunc(batch, hasLastGood) {
		r.plan.budget.dropFailSafe()
	}
	if r.plan.inputs != nil {
		defer r.recordMisses(r.plan.inputs, r.plan.NotBefore, batch)()
	}
	for restarts, again := 0, true; again; restarts++ {
		if restarts > 0 && !r.caller.stayedAlone() {
			r.borrow().AwaitStuck()
		}
		// Start all of this read's flights before waiting for any other reader's flight. Otherwise two batches could
		// each wait for a flight that the other has not sent yet.
		r.start(batch)
		again = r.answer(batch, restarts)
	}
}

// firstFailure returns the first error of a key that L1 did not answer. A not-found result is no error here.
func firstFailure(batch []keyRead) error {
	for i := range batch {
		if err := errs.Failure(batch[i].answer.Err); err != nil && batch[i].flight != nil {
			return err
		}
	}
	return nil
}
