package load

import "github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"

// noteUnrequested warns if LoadMany has returned only items that it was not asked for. Its map then probably has
// another column as the key. More items than keys may be a whole table, which need not have a requested key. A loader
// that has returned such a table with a requested key is excused.
func (ld *Loader) noteUnrequested(keys, items, unrequested int) {
	switch hasRequested := unrequested < items; {
	case items > keys && hasRequested:
		ld.Excuse(miss.OtherKeys)
	case items > 0 && items <= keys && !hasRequested:
		ld.WarnOnce(miss.OtherKeys, "nearcache: LoadMany returns none of the keys that it was asked for, but others, "+
			"so the items count as not found: return each item under the requested key, without Config.Prefix")
	}
}

// noteLoadFailure warns if a loader's failure probably means that the item does not exist, and NegativeTTL should cache
// that. A loader that has also reported an absence is excused: it may pass on the error of a second query.
func (ld *Loader) noteLoadFailure(err error) {
	if ld.Expiry.NegativeTTL > 0 && ld.Counts.LoadNegatives.Load() == 0 && ld.Errors.IsUndeclaredAbsence(err) {
		ld.WarnOnce(miss.UndeclaredAbsence, "nearcache: a loader's error for a missing row counts as a failure, "+
			"so NegativeTTL does not cache it: set Config.NotFound to that error, such as sql.ErrNoRows")
	}
}
