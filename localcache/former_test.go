package localcache

import (
	"testing"
	"time"
)

func TestFormer(t *testing.T) {
	type subject struct {
		view  *View[string]
		shard *Shard
		key   Key
	}
	pass := func(d time.Duration) func(subject) { return func(subject) { time.Sleep(d) } }
	for name, test := range map[string]struct {
		unconfirmed bool
		event       func(subject)
		found       bool
	}{
		"servable":                   {false, pass(0), true},
		"held":                       {false, func(s subject) { s.shard.Hold() }, true},
		"restarted":                  {false, func(s subject) { s.shard.Hold(); s.shard.Restart(Now()) }, true},
		"invalidated":                {false, func(s subject) { s.view.Invalidate(s.key, Local) }, false},
		"flushed":                    {false, func(s subject) { s.shard.Flush() }, false},
		"in a closed view":           {false, func(s subject) { s.view.Close() }, false},
		"expired":                    {false, pass(time.Second), false},
		"unconfirmed, just expired":  {true, pass(sweepInterval - 1), true},
		"unconfirmed, long expired":  {true, pass(sweepInterval), false},
		"unconfirmed, then flushed":  {true, func(s subject) { s.shard.Flush() }, false},
		"unconfirmed, then replaced": {true, func(s subject) { s.shard.Renew(Now()) }, false},
	} {
		bubble(t, func(t *testing.T) {
			c, shard := open(t, Options{})
			if test.unconfirmed {
				shard.RenewUnconfirmed()
			}
			v := NewView[string](c, "v")
			k := v.Key("k")
			mustFill(t, v, k, v.Token(k, shard), "value", Now().Add(time.Second), 800)
			test.event(subject{v, shard, k})
			for _, when := range []string{"before", "after"} {
				value, cost := v.Former(k)
				if found := value != nil; found != test.found || found && (*value != "value" || cost != 800) {
					t.Errorf("%s, %s a sweep: got %v with a cost of %d", name, when, value, cost)
				}
				sweep(c)
			}
			if resident := c.Stats().Items == 1; resident != test.found {
				t.Errorf("%s: the entry is resident: %v", name, resident)
			}
			checkBooks(t, c)
		})
	}
}

func TestExpiredFormerIsNotServed(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c, shard := open(t, Options{})
		shard.RenewUnconfirmed()
		v := NewView[string](c, "v")
		k := v.Key("k")
		mustFill(t, v, k, v.Token(k, shard), "value", Now().Add(time.Second), 0)
		time.Sleep(time.Second)
		mustMiss(t, v, k)
	})
}
