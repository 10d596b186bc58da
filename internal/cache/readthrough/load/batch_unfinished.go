package load

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/values/erased"
)

// The values beside a failure that names no key are discarded, because any of them may be unfinished. For example,
// "return found, rows.Err()" returns half lists if the connection breaks.

func (ld *Loader) noteDiscarded() {
	ld.WarnOnce(miss.UnnamedFailure, "nearcache: a batch loader returns values beside an error that names no key, "+
		"so they are discarded: return a KeyError for each key that has failed, or return no map")
}

// loadDiscarded calls LoadMany once more for the keys of discarded values, if the failure may concern only the other
// keys. Otherwise one bad key would fail its batch for ever. It returns nil if there is no new result.
func (ld *Loader) loadDiscarded(
	ctx context.Context, call *loadcall.Call, keys []string, discarded map[string]erased.Value,
) (byKey map[string]loadcall.Result) {
	returned := lists.Filter(keys, func(key string) bool {
		_, found := discarded[key]
		return found
	})
	if len(returned) == 0 || len(returned) == len(keys) || send.Expired(ctx) {
		return nil
	}
	results := ld.callMany(ctx, call, returned, false)
	if send.Expired(ctx) { // package loadcall would take the first call's failure for a report of what was cut off
		return nil
	}
	for i, key := range returned {
		lists.Put(&byKey, key, results[i])
	}
	return byKey
}
