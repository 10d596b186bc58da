package localcache

import "time"

// maintain is the maintenance goroutine: it removes expired entries, and passes fills and deletions on to ristretto. No
// other goroutine calls ristretto.
func (c *Cache) maintain() {
	defer func() {
		c.store.close()
		c.store = nil
	}()
	timer := time.NewTimer(sweepInterval)
	defer timer.Stop()
	for {
		sweep, waiting := false, false
		select {
		case <-c.stop:
			return
		case <-c.drainRequests:
		case <-c.waitBegins:
			waiting = true
		case <-c.sweepRequests:
			sweep = true
		case <-timer.C:
			sweep = true
		}
		signaled(c.drainRequests) // discard a pending request, because drainBacklog runs below
		// Remove expired and outdated entries first, so that they do not compete with new entries for admission.
		if signaled(c.sweepRequests) || sweep {
			start := Now()
			c.sweep()
			timer.Reset(max(sweepInterval, sweepShare*Now().Sub(start)))
		}
		c.resize()
		c.drainBacklog()
		if waiting {
			c.waitEnds <- struct{}{}
		}
	}
}

// signaled takes a pending request, if there is one.
func signaled(requests <-chan struct{}) bool {
	select {
	case <-requests:
		return true
	default:
		return false
	}
}

// Wait blocks until the background work of earlier calls is done. Unservable entries are then deleted, and ristretto
// has applied the deletions and the admissions that were due. Wait is for tests and measurements. Reads do not need it,
// because a fill is visible when it returns.
func (c *Cache) Wait() {
	select {
	case c.waitBegins <- struct{}{}:
		<-c.waitEnds
	case <-c.stop:
	}
}
