package l2

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/localcache"
)

// A deletion must wait again before the entry in Redis ends, which may be five minutes after it was sent.
func TestFailedRenewalsDoNotExtendAnEntry(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var logged loggedTTLs
		entry := ttlEntry{"app:", time.Hour}
		logged.note(entry, localcache.Now(), nil)
		for range 5 * 60 {
			if !logged.beginRenewal(entry) || logged.beginRenewal(entry) {
				t.Fatal("want one renewal each second")
			}
			logged.note(entry, localcache.Now(), context.DeadlineExceeded)
			time.Sleep(time.Second)
		}
		if logged.writtenWithin(entry, ttlEntryLife) {
			t.Error("the entry still counts as written")
		}
	})
}
