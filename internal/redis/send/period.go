package send

import (
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// A period is a flag that turns itself off after a time. The zero value is off.
type period struct {
	until atomic.Int64 // a localcache.Instant, or 0
}

// start turns the flag on for length, counted from now.
func (p *period) start(length time.Duration) { p.until.Store(int64(localcache.Now().Add(length))) }

func (p *period) active() bool {
	until := p.until.Load()
	if until != 0 && int64(localcache.Now()) >= until {
		p.until.CompareAndSwap(until, 0) // saves later callers the read of the clock
		return false
	}
	return until != 0
}
