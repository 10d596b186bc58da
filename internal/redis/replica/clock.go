package replica

import (
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/topology"
	"github.com/go-nearcache/nearcache/localcache"
)

const (
	// driftShare allows two monotonic clocks to drift by 1 %. Clocks under correction drift by some hundredths of a percent.
	driftShare = 100
	// syncTTL is when a worse synchronization replaces the best one. That ends one that a stopped clock has spoiled.
	syncTTL = 2 * time.Second
	// maxPushTimes suffices for a writer that receives its heartbeats some seconds late.
	maxPushTimes = 100
)

// A clockSync says that this node's clock read local or later when the writer's read remote.
//
// The replica pushes a heartbeat to all followers at one moment. The writer had its push at remote. This node had an earlier reply, to a command sent at local.
type clockSync struct{ local, remote, made localcache.Instant }

// executed returns a local instant shortly before the primary executed a heartbeat.
func (s *clockSync) executed(h Heartbeat) localcache.Instant {
	passed := h.sent.Sub(s.remote)
	return s.local.Add(passed - passed.Abs()/driftShare)
}

// A Clock turns the heartbeats on one tracking connection into watermarks. The zero value is ready.
type Clock struct {
	mu        sync.Mutex
	replica   string    // the run ID of the connection's server, or ""
	primary   string    // the run ID of the server that executed the last heartbeat
	last      Heartbeat // that counted
	lastAt    localcache.Instant
	pushTimes []pushTime // ascending; of heartbeats that the writer has not acknowledged yet
	best      *clockSync
	received  []received // ascending; the last one before a confirmed moment, and all later ones
	own       Heartbeat  // the term that this node writes, and its last push, whichever term counts
}

// A pushTime says that the replica pushed a heartbeat after an instant. It says nothing of other heartbeats: a late one is executed after its successors.
type pushTime struct {
	number int64
	after  localcache.Instant
}

// received says that the push of a heartbeat arrived at an instant, and that the primary executed it at executed or later.
type received struct{ at, executed localcache.Instant }

// Reset prepares for a connection to the server with this run ID.
func (c *Clock) Reset(replica string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.replica, c.primary, c.last, c.own, c.lastAt = replica, "", Heartbeat{}, Heartbeat{}, localcache.Now()
	c.pushTimes, c.best, c.received = nil, nil, nil
}

// OnHeartbeat takes a push. It counts only if the primary with the given run ID has executed it. answered is when the connection's last answered
// command was sent, or 0. changed is true if the primary is another server, was promoted, or owns other slots since the last heartbeat.
func (c *Clock) OnHeartbeat(h Heartbeat, primary string, answered, now localcache.Instant) (changed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h.replica != shortRunID(c.replica) || h.primary != shortRunID(primary) {
		return false
	}
	if h.term == c.own.term && h.number > c.own.acked {
		c.own.acked, c.own.ackedAt = h.number, now
	}
	if h.term != c.last.term {
		// Several nodes write for a moment, or for good if they use several databases. One term counts, if possible one that synchronizes clocks.
		if c.last.term != "" && now.Sub(c.lastAt) < LeaseTTL/2 && (c.last.acked > 0 || h.acked == 0) {
			return false
		}
		c.pushTimes, c.best = nil, nil
	} else if h.number <= c.last.number {
		return false
	}
	if changed = c.primary != primary || c.last.history != h.history || c.last.slots != h.slots; changed {
		c.received = nil
	}
	c.primary, c.last, c.lastAt = primary, h, now
	if answered > 0 && len(c.pushTimes) < maxPushTimes {
		c.pushTimes = append(c.pushTimes, pushTime{h.number, answered})
	}
	if c.synchronize(h, now); c.best == nil {
		return changed
	}
	if executed, n := c.best.executed(h), len(c.received); executed > now {
		c.best = nil // a clock has stopped
	} else if n == 0 || executed > c.received[n-1].executed {
		c.received = append(c.received, received{now, executed})
	}
	return changed
}

// synchronize improves best with the heartbeat that h acknowledges. The caller holds the lock.
func (c *Clock) synchronize(h Heartbeat, now localcache.Instant) {
	n := 0
	for n < len(c.pushTimes) && c.pushTimes[n].number < h.acked {
		n++
	}
	c.pushTimes = append(c.pushTimes[:0], c.pushTimes[n:]...)
	if len(c.pushTimes) == 0 || c.pushTimes[0].number != h.acked {
		return
	}
	next := &clockSync{c.pushTimes[0].after, h.ackedAt, now}
	if c.best == nil || next.executed(h) >= c.best.executed(h) || now.Sub(c.best.made) > syncTTL {
		c.best = next
	}
}

// Watermark translates the connection's watermark, which refers to the replica, into one that refers to the primary.
// A heartbeat that arrived after confirmed does not count, because it may have overtaken the pushes of earlier writes.
func (c *Clock) Watermark(confirmed localcache.Instant) (asOf localcache.Instant, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := 0
	for n < len(c.received) && c.received[n].at <= confirmed {
		n++
	}
	if n == 0 {
		return 0, false
	}
	c.received = append(c.received[:0], c.received[n-1:]...)
	return c.received[0].executed, true
}

// Forget drops the received heartbeats, because the replica may now have another history.
func (c *Clock) Forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.received = nil
}

// Primary returns the run ID of the server that executes the heartbeats, or "" before the first.
func (c *Clock) Primary() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.primary
}

// Confirms reports whether the primary owned exactly these slots at the last heartbeat. slots may be nil.
func (c *Clock) Confirms(slots *topology.SlotSet) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slots != nil && checksum(slots) == c.last.slots
}

// silence returns the time since the last heartbeat.
func (c *Clock) silence(now localcache.Instant) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return now.Sub(c.lastAt)
}

// next returns the heartbeat for the writer to send.
func (c *Clock) next(term string, number int64) Heartbeat {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.own.term != term {
		c.own = Heartbeat{replica: shortRunID(c.replica), term: term}
	}
	c.own.number, c.own.sent = number, localcache.Now()
	return c.own
}
