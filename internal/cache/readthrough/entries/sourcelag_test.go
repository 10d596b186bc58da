package entries

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/localcache"
)

func TestLagMarksAreExactWithinTheScheduleAndMissNoChange(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		local, err := localcache.New(localcache.Options{})
		if err != nil {
			t.Fatal(err)
		}
		defer local.Close()
		empty := local.Stats().Bytes
		marks, nth, untouched := NewLagMarks(local, time.Second), localcache.Key{}.Derive, localcache.Key{}
		exact := uint64(2 * marks.half)
		for n := uint64(1); n <= 2*exact; n++ {
			marks.Mark(nth(n))
			if now := localcache.Now(); !marks.Within(nth(1), now) || !marks.Within(nth(n), now) || marks.Within(untouched, now) != (n > exact) {
				t.Fatalf("wrong after %d changes, of which %d fit", n, exact)
			}
		}
		if taken := local.Stats().Bytes - empty; taken <= 0 || taken > local.Stats().MaxBytes/marksShare {
			t.Errorf("the marks take %d bytes", taken)
		}
		if time.Sleep(time.Second); marks.Within(nth(1), localcache.Now()) || marks.Within(nth(2*exact), localcache.Now()) {
			t.Error("a change still counts after the lag")
		}
		if marks.Close(); local.Stats().Bytes != empty {
			t.Errorf("%d bytes are left after Close", local.Stats().Bytes-empty)
		}
	})
}
