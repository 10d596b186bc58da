package replica

import (
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/wire/topology"
	"github.com/go-nearcache/nearcache/localcache"
)

const (
	// driftShare allows two monotonic clocks to drift by 1 %. Clocks under correction drift by some hundredths of a
	// percent. Beyond 1 %, a read can exceed MaxStaleness by what the faster clock gains in syncTTL.
	driftShare = 100
	// syncTTL is the age at which any new clock comparison replaces Clock.best, even a less precise one. So a
	// comparison that is wrong, because one of the clocks was stopped, does not stay in use.
	syncTTL = 2 * time.Second
	// maxPushTimes limits how many heartbeats Clock.pushTimes remembers until their writer reports receiving them. At
	// one heartbeat per Interval, that covers a writer whose pushes arrive a few seconds late.
	maxPushTimes = 100
)

// A clockSync relates this node's clock to that of the heartbeat writer: when the writer's clock read remote, this
// node's clock read local or later. made is when the comparison was made. The order of these events proves that:
//
//  1. At local, this node sends a command to the replica, and then gets the reply.
//  2. The replica pushes a heartbeat to all nodes at one moment.
//  3. At remote, the writer receives that push.
type clockSync struct{ local, remote, made localcache.Instant }

// executed returns an instant on this node's clock that is no later than the primary's execution of a heartbeat.
func (s *clockSync) executed(h Heartbeat) localcache.Instant {
	passed := h.sent.Sub(s.remote)
	return s.local.Add(passed - passed.Abs()/driftShare)
}

// A Clock turns the replication heartbeats that a replica pushes into watermarks: instants up to which this node has
// received the invalidations of all the primary's writes. The zero value is ready.
type Clock struct {
	mu        sync.Mutex
	replica   string    // the run ID of the connection's server, or ""
	primary   string    // the run ID of the server that executed the last heartbeat
	last      Heartbeat // the last heartbeat that OnHeartbeat accepted
	lastAt    localcache.Instant
	pushTimes []pushTime // ascending; for heartbeats that the writer has not yet reported as received
	best      *clockSync
	received  []received // ascending; the heartbeat behind the current watermark, and all later ones
	own       Heartbeat  // the state of this node's own heartbeats, while it is a writer
}

// A pushTime records that the replica pushed the replication heartbeat with this number later than the instant after,
// on this node's clock. It says nothing about other heartbeats, because a delayed heartbeat may be executed after its
// successors.
type pushTime struct {
	number int64
	after  localcache.Instant
}

// received records a heartbeat's arrival at this node (at), and the earliest instant at which the primary can have
// executed it (executed).
type received struct{ at, executed localcache.Instant }

// Reset discards all state for a new tracking connection, to the replica with this run ID.
func (c *Clock) Reset(replica string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.replica, c.primary, c.last, c.own, c.lastAt = replica, "", Heartbeat{}, Heartbeat{}, localcache.Now()
	c.pushTimes, c.best, c.received = nil, nil, nil
}

// OnHeartbeat handles the push of a heartbeat. It ignores the heartbeat unless the server with the run ID primary has
// executed it. answered is when the connection's last answered command was sent, or 0. changed is true if the primary
// is another server, was promoted, or owns other slots since the last heartbeat.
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
		// Several nodes may write heartbeats: briefly during a takeover, or permanently if they use different
		// databases. Their clocks differ, so stay with one writer (term) while its heartbeats arrive. Switch early only
		// from a writer that has received none of its own heartbeats to one that has, as clockSync needs that.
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
		c.best = nil // no heartbeat is executed after its arrival, so the clock comparison is wrong
	} else if n == 0 || executed > c.received[n-1].executed {
		c.received = append(c.received, received{now, executed})
	}
	return changed
}

// synchronize compares the clocks, using the earlier heartbeat that h reports as received by the writer. It keeps the
// result in best if that gives later watermarks, or if best is too old. The caller holds the lock.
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

// Watermark converts confirmed, the tracking connection's watermark for the replica's writes, into a watermark for the
// primary's writes. A heartbeat that arrived after confirmed does not count, because it may have overtaken the pushes
// of earlier writes.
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

// Forget drops the received heartbeats after a flush or a disconnect, because the replica may now replicate another
// primary.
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

// Confirms reports whether the primary owned exactly these slots at the last heartbeat. It is false for nil.
func (c *Clock) Confirms(slots *topology.SlotSet) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slots != nil && checksum(slots) == c.last.slots
}

// silence returns the time since the last accepted replication heartbeat, or since Reset.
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
