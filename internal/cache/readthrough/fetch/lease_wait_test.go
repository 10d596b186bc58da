package fetch

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

func TestLeasesThatAFlightWaitsFor(t *testing.T) {
	a, b, c, write := l2.NewLease(""), l2.NewLease(""), l2.NewLease(""), l2.NewWriteMarker("")
	for name, test := range map[string]struct {
		exhausted bool
		awaited   []string
		next      string
		after     time.Duration
		inBatch   bool
		want      bool
	}{
		"the first":                    {next: a, after: time.Hour, want: true},
		"the first again":              {awaited: []string{a}, next: a, after: time.Hour, want: true},
		"the first after a write":      {awaited: []string{write}, next: a, after: time.Hour, want: true},
		"an early second":              {awaited: []string{a, a}, next: b, after: briefWait - 1, want: true},
		"a late second":                {awaited: []string{a}, next: b, after: briefWait},
		"a second in a batch":          {awaited: []string{a}, next: b, inBatch: true},
		"the second again":             {awaited: []string{a, b}, next: b, after: time.Hour, want: true},
		"a third":                      {awaited: []string{a, b}, next: c},
		"after a load without a lease": {exhausted: true, awaited: []string{a}, next: a},
	} {
		var w LeaseWait
		if test.exhausted {
			w.Exhaust()
		}
		now := localcache.Now()
		for _, lease := range test.awaited {
			w.Begin([]byte(lease), now)
		}
		if got := w.allows([]byte(test.next), now.Add(test.after), test.inBatch); got != test.want {
			t.Errorf("%s: waits is %t", name, got)
		}
	}
}
