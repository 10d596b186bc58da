package readthrough

import (
	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// saveLoadedLastGood tells fail-safe about the result of a load. It may run twice: before readers can take the
// result early, and again once it is known whether Redis has stored the result.
func (st *Storer) saveLoadedLastGood(a *attempt) {
	if a.encoded.ok && a.ttlLimit.Forbids() || a.outcome.failure.kind == noRows {
		// The last good value is outdated, and nothing may replace it. So drop it, as after a not-found result.
		st.fetcher.saveLastGood(a.Fetch, outcome{absent: true}, expiry.Entry{}, &l2.Reply{}, true)
		return
	}
	// Fail-safe must not learn of a failed hedged load, or of a failure that another request's context has caused.
	// FailSafe.RetryAfter would pass that failure on to loads that could succeed.
	o := &a.outcome
	unrelatedFailure := errs.Failure(o.err) != nil && (st.plan.rules.extraLoad || o.failure.foreign.Is() && !o.doubtful())
	if o.stale == nil && !unrelatedFailure && (a.encoded.ok || o.err != nil || !st.NoRedis) {
		st.fetcher.saveLastGood(a.Fetch, a.outcome, a.encoded.entry, &l2.Reply{TTL: l2.NoExpiry, Fetched: a.began}, true)
	}
}
