package readthrough

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/keycodec"
	"github.com/go-nearcache/nearcache/internal/cache/loadcall"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/ratelimit"
	"github.com/go-nearcache/nearcache/internal/usercode"
)

// A loadEnv is what the loaders of one cache use and share.
type loadEnv struct {
	*Spec
	*Notes
	L1 *entryCache

	spellingLog ratelimit.Limit
}

// A Loader calls the user's loader for one read.
type Loader struct {
	*loadEnv
	plan *plan
}

// newLoader returns the Loader of a read.
func newLoader(env *loadEnv, pl *plan) Loader { return Loader{loadEnv: env, plan: pl} }

// outcomeOfLoad turns one result of a loader call into the outcome for the key's readers.
func (ld *Loader) outcomeOfLoad(key string, called *loadcall.Outcome, result loadcall.Result) outcome {
	if called.Refused {
		return outcome{err: result.Err}
	}
	o := ld.classify(key, result)
	o.loadedBy, o.inTx = ld.plan.reader, called.InTransaction
	if errs.Failure(o.err) == nil {
		o.stale = called.Stale
		return o
	}
	o.failure = failure{kind: o.failure.kind, owner: called.Owner, foreign: result.Foreign}
	if result.Err != nil && !result.OfOneKey {
		o.failure.keys = len(called.Results)
	}
	return o
}

// callLoader returns the loader's result for each key.
func (ld *Loader) callLoader(ctx context.Context, call *loadcall.Call, keys []string) []loadcall.Result {
	if ld.plan.load != nil {
		value, err := ld.plan.load.Load(ctx, keys[0])
		return []loadcall.Result{{Value: value, Err: ld.Errors.OfLoad(err)}}
	}
	absences := call.Absences()
	values, err := ld.plan.loadMany.LoadMany(ctx, slices.Clone(keys))
	failures, rest := ld.Errors.OfLoadMany(ld.Keys.Cache, err, keys)
	ld.addSameUUIDs(call, keys, values)
	respelled := keycodec.OtherSpellings(keys, values)
	isOpen := func(key string) bool {
		_, found := values[key]
		return !found && failures[key] == nil
	}
	var again map[string]loadcall.Result
	if len(keys) > 1 && ld.mayConcernOneKey(rest, call.Absences() > absences) {
		again = ld.loadHalves(ctx, call, lists.Filter(keys, isOpen))
	}
	unrequested := len(values)
	results := lists.Map(keys, func(key string) loadcall.Result {
		if o, askedAgain := again[key]; askedAgain {
			return o
		}
		value, found := values[key]
		err, failed := failures[key]
		switch {
		case found:
			unrequested--
		case !failed:
			err = cmp.Or(rest, respelled[key], errs.ErrNotFound)
		}
		return loadcall.Result{Value: value, Err: err, OfOneKey: failed}
	})
	ld.Counts.LoadsUnasked.Add(uint64(unrequested))
	if rest == nil && len(respelled) == 0 { // classify warns of other spellings
		ld.noteUnrequested(len(keys), len(values), unrequested)
	}
	return results
}

// addSameUUIDs also puts an item under its requested key, if LoadMany has spelled that key's UUID differently. Such an
// item is not stored, because its invalidations would name the other spelling.
func (ld *Loader) addSameUUIDs(call *loadcall.Call, keys []string, values map[string]erased.Value) {
	for key, returned := range keycodec.SameUUIDs(keys, values) {
		values[key] = values[returned].Copy()
		call.TTLLimits.Add(key, 0)
		ld.WarnOnce(OtherUUID, "nearcache: LoadMany returns UUIDs in another spelling than their keys, "+
			"so each read of them loads: spell the keys as the database does")
	}
}

// classify tells a value, an absence and a failure apart, and counts the load.
func (ld *Loader) classify(key string, result loadcall.Result) outcome {
	o := outcome{value: result.Value, err: result.Err}
	ld.Counts.Loads.Add(1)
	if o.err == nil && o.value.IsNil() {
		o.err = errs.ErrNotFound
	}
	switch {
	case o.err == nil:
	case !errors.Is(o.err, errs.ErrNotFound):
		ld.Counts.LoadErrors.Add(1)
		ld.noteLoadFailure(o.err)
		o = outcome{err: o.err}
		if ld.Errors.IsUndeclaredAbsence(o.err) {
			o.failure.kind = noRows
		}
	default:
		ld.Counts.LoadNegatives.Add(1)
		o = outcome{err: o.err, absent: !errors.Is(o.err, keycodec.ErrSpelling)}
		if !o.absent && ld.spellingLog.Allow(time.Second) {
			ld.Logger.LogAttrs(usercode.Advice(context.Background()), slog.LevelWarn,
				"nearcache: LoadMany returns items under another spelling of their keys, so they are not found: return each under the key that was asked for",
				slog.String("cache", ld.Keys.Cache))
		}
	}
	ld.Events.Loaded(key, o.err)
	return o
}
