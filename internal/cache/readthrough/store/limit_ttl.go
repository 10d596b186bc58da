package store

import (
	"maps"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/reads/expiry"
)

// TakeTTLLimits gives each attempt the limit that the loader has set for its key, and warns of probable mistakes.
func (st *Storer) TakeTTLLimits(limits map[string]expiry.Limit, attempts []*Attempt) {
	if len(limits) == 0 || !st.plan.KeepsResult() {
		return
	}
	unrequested := maps.Clone(limits)
	for _, a := range attempts {
		key := st.Keys.User(a.ItemKey)
		delete(unrequested, key)
		a.ttlLimit = limits[key]
		if a.ttlLimit.Forbids() && errs.Failure(a.Outcome.Err) == nil {
			st.Rejections.Note(a.Key, "its loader has called LimitTTL with less than 1 ms, or respelled its UUID")
		}
		if a.ttlLimit.LacksUnit() {
			st.WarnOnce(miss.UnitlessLimit, "nearcache: LimitTTL got a positive duration below 1 ms, "+
				"so the item is not stored: multiply a number of seconds by time.Second")
		}
	}
	if len(unrequested) > 0 {
		st.WarnOnce(miss.UnrequestedLimit, "nearcache: LimitTTL got a key that the loader was not asked for, "+
			"and ignores it: pass the loader's own key, without Config.Prefix")
	}
}
