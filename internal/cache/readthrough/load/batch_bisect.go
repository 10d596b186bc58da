package load

import (
	"context"
	"errors"
	"slices"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
)

// mayConcernOneKey reports whether an error of LoadMany may only mean that one key was not found. LoadMany may have
// passed on sql.ErrNoRows for one row, or the ErrNotFound of a cache that it has read. If that error counted for the
// whole batch, existing items would be reported as not found.
func (ld *Loader) mayConcernOneKey(err error, readAbsentItem bool) bool {
	if !ld.Errors.IsOfOneRow(err) {
		return readAbsentItem && errors.Is(err, errs.ErrNotFound)
	}
	ld.WarnOnce(miss.OneRowError, "nearcache: LoadMany returns Config.NotFound for several keys, "+
		"which costs further calls: leave absent keys out of the map, and return no error")
	return true
}

// loadHalves calls LoadMany again for each half of the keys, to find out which key a not-found error belongs to. The
// halving repeats until that error comes from a call with one key.
func (ld *Loader) loadHalves(ctx context.Context, call *loadcall.Call, keys []string) map[string]loadcall.Result {
	byKey := make(map[string]loadcall.Result, len(keys))
	for half := range slices.Chunk(keys, max((len(keys)+1)/2, 1)) {
		var results []loadcall.Result
		if err := background.Cause(ctx); err != nil {
			results = loadcall.FailAll(half, err)
		} else {
			results = ld.Call(ctx, call, half)
		}
		for i, key := range half {
			byKey[key] = results[i]
		}
	}
	return byKey
}
