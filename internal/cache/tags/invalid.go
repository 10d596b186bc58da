package tags

import (
	"cmp"
	"context"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/base/usercode"
)

// DeleteInvalid finds the keys that Delete would reject, and returns an ErrInvalidKey for each. The result is nil for
// the other keys. The keys come from outside the program, so a key that makes the tags function panic is invalid too.
//
// Another release may have valid tags for such a key. DeleteInvalid deletes that item, and returns Redis's error if it
// cannot.
func (x *Index) DeleteInvalid(ctx context.Context, keys []string) []error {
	failures := make([]error, len(keys))
	var untagged []int
	for i, key := range keys {
		if failures[i] = x.Items.Check(key); failures[i] != nil || x.Redis == nil {
			continue
		}
		usercode.Catch(func() { _, failures[i] = x.namesOf(key) }, func(ending *usercode.Ending) {
			failures[i] = fmt.Errorf("%w: the tags function of the cache %q failed: %s", errs.ErrInvalidKey, x.Items.Cache, ending.Error())
		})
		if failures[i] != nil {
			untagged = append(untagged, i)
		}
	}
	if len(untagged) == 0 {
		return failures
	}
	keys = lists.Pick(keys, untagged)
	for n, err := range x.deleteElsewhere(ctx, keys, make([]string, len(keys)), x.Redis.FetchMany(ctx, lists.Map(keys, x.registryKey))) {
		failures[untagged[n]] = cmp.Or(err, failures[untagged[n]])
	}
	return failures
}
