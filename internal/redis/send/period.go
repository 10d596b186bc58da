package send

import (
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// A period is a state that ends by itself. The zero value is inactive.
type period struct {
	until atomic.Int64 // a localcache.Instant, or 0
}

// start makes the period last for a time from now.
func (p *period) start(length time.Duration) { p.until.Store(int64(localcache.Now().Add(length))) }

func (p *period) active() bool {
	until := p.until.Load()
	if until != 0 && int64(localcache.Now()) >= until {
		p.until.CompareAndSwap(until, 0) // later callers need no clock
		return false
	}
	return until != 0
}
