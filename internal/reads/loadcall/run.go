package loadcall

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/reads/expiry"
	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/internal/values/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Job describes one call.
type Job struct {
	// Function returns a result for each key. It runs on its own goroutine, which may outlast Run.
	Function func(ctx context.Context, call *Call, keys []string) []Result

	Origin   *reqctx.Request // supplies the context values
	Keys     []string        // distinct
	Claims   []*Claim        // what the readers of those keys wait for
	Slot     *Ticket         // tells how long the call has queued; may be nil; the cache releases it
	Audience Audience        // zero for a call that no other reader shares

	FailsIfCut bool // see failCutResults

	CancelAfter time.Duration      // cancels the call before its timeout; 0 means never
	KeepAliveAt localcache.Instant // when to call Config.KeepAlive first, if the call still runs; 0 means never
}

// A Result is what a call has returned for one key.
type Result struct {
	Value    erased.Value
	Err      error
	OfOneKey bool    // a batch loader has returned Err for this key alone
	Foreign  Foreign // whether Err comes from another caller's context; set by Run
}

// FailAll returns the same error for each key.
func FailAll(keys []string, err error) []Result {
	return slices.Repeat([]Result{{Err: err}}, len(keys))
}

// An Outcome is how a call has ended.
type Outcome struct {
	// Discarded means that the readers must start over: the call was cancelled, or could not get a context value of its
	// request. No other field is set then.
	Discarded bool

	Results []Result // in the order of Job.Keys
	Refused bool     // the function was not called, and all results are an ErrLoadCycle
	Overdue bool     // the deadline has passed, so a value may be incomplete

	Stale         *Staleness              // the first stale value that the function has read, or nil
	TTLLimits     map[string]expiry.Limit // from LimitTTL, by key
	InTransaction bool                    // the function has looked up its caller's transaction
	Source        Source                  // the answer of NeedsPrimary
	Owner         *reqctx.Request         // the only request that a failure may concern, or nil: see reqctx.Load.Owner
}

// Run makes one call, and waits until it has returned or is abandoned. A function that panics or hangs only fails its
// keys. Its context ends with worker at the latest. Run first calls prepare, which may add values and a span to that
// context, and set the exported fields of the Call.
func (r *Runner) Run(worker context.Context, job Job, prepare func(context.Context, *Call) context.Context) Outcome {
	ctx, load := r.config.Contexts.NewLoad(worker, job.Origin)
	defer load.End()
	call := r.newCall(ctx, job.Keys)
	ctx = prepare(ctx, call)
	if err := call.checkNesting(); err != nil {
		return Outcome{Results: FailAll(job.Keys, err), Refused: true}
	}
	ctx = call.begin(ctx, job.Claims)
	defer call.end()
	ctx, cancel := load.WithTimeout(ctx, r.config.Timeout)
	defer cancel()
	w := &watch{Context: ctx, load: load}
	if job.CancelAfter > 0 {
		defer time.AfterFunc(job.CancelAfter, w.cancel).Stop()
	}

	var results []Result
	shared := r.Readers.begin(call, w, job.Slot, job.Audience) // from here on, the call is cancelled if unwanted
	started := !w.cancelled.Load() && load.Start()
	if started {
		results = r.invoke(worker, w, call, job)
	}
	deadline, _ := ctx.Deadline()
	outlasted := ctx.Err() != nil || !time.Now().Before(deadline)
	var succeeded, cancelledFromOutside bool
	for i := range results {
		result := &results[i]
		if !outlasted {
			result.Foreign = classify(result.Err, job.Origin, load)
		}
		succeeded = succeeded || errs.Failure(result.Err) == nil
		cancelledFromOutside = cancelledFromOutside || result.Foreign == OfUnknown && errors.Is(result.Err, context.Canceled)
	}
	r.advise(r.Readers.end(shared, succeeded, cancelledFromOutside))

	if !started || w.mayBeCut() || !load.Accept() {
		return Outcome{Discarded: true}
	}
	if succeeded {
		load.Succeeded()
	}
	return Outcome{
		Results: results, Overdue: time.Until(deadline) <= 0,
		Stale: call.stale.Load(), TTLLimits: call.TTLLimits.Take(),
		InTransaction: load.InTransaction(), Owner: load.Owner(), Source: Source(call.source.Load()),
	}
}
