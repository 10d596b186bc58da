package refresh

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/localcache"
)

func TestHotKeysFollowTheBudgetAndKeepTheRecentOnes(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const budget, keys = 1 << 20, 5000
		var reserved int64
		table, nth := NewHotKeys(budget, func(bytes int64) { reserved += bytes }), localcache.Key{}.Derive
		for i := range uint64(keys) {
			table.mark(nth(i+1), "k", 0)
			table.mark(nth(1), "k", 0)
		}
		if reserved > budget/hotShare || reserved < budget/hotShare*9/10 || reserved != int64(len(table.byHash))*(hotKeyBytes+1) {
			t.Errorf("%d keys take %d of %d bytes", len(table.byHash), reserved, budget/hotShare)
		}
		if table.byHash[nth(1)] == nil || table.byHash[nth(keys)] == nil || table.byHash[nth(2)] != nil {
			t.Error("want the most popular key and the newest one, and not the oldest")
		}
		time.Sleep(hotFor)
		if table.mark(nth(2), "k", 0); reserved != hotKeyBytes+1 {
			t.Errorf("one hot key takes %d bytes after the others have cooled", reserved)
		}
	})
}
