package replica

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// A lateFollower was last answered some time ago.
type lateFollower struct {
	Follower
	by time.Duration
}

func (l *lateFollower) Status() tracking.Status {
	return tracking.Status{Answered: time.Now().Add(-l.by)}
}

// A writer gives up when it stays slow, and not after one stall.
func TestWriterThatStaysSlow(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		write, link func(turn int) time.Duration
		givesUp     bool
	}{
		"quick":                {always(ms), always(ms), false},
		"slow to the primary":  {always(250 * ms), always(ms), true},
		"slow to the replica":  {always(ms), always(700 * ms), true},
		"stalls now and then":  {func(turn int) time.Duration { return time.Duration(turn%2) * 5 * time.Second }, always(ms), false},
		"has a long heartbeat": {always(ms), func(turn int) time.Duration { return time.Duration(turn%20) * Interval }, false},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			link := new(lateFollower)
			p := Writer{Follower: link}
			gaveUp := false
			for turn := range 100 {
				time.Sleep(Interval)
				began := localcache.Now()
				time.Sleep(test.write(turn))
				link.by = test.link(turn)
				gaveUp = p.staysSlow(began) || gaveUp
			}
			if gaveUp != test.givesUp {
				t.Errorf("%s: gave up: %t", name, gaveUp)
			}
		})
	}
}

func always(d time.Duration) func(int) time.Duration { return func(int) time.Duration { return d } }
