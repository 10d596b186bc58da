package replica

import (
	"errors"
	"fmt"
	"sync"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// Checks detects a replica whose data may differ from its primary's. Such a replica misses invalidations: it pushes
// nothing for a write that it refuses, or for the deletion of a key that it lacks. One Checks serves all replicas of a
// primary, across reconnects. The zero value is ready.
type Checks struct {
	mu      sync.Mutex
	evicted map[string]evictions // by address
	last    error
}

// evictions is the lowest evicted_keys that a replica has reported under one replication ID (history). A higher count
// under the same ID means that the server evicted keys as a replica, because a promotion would have changed the ID.
type evictions struct {
	history string
	count   int64
}

// Check returns an error if a replica's INFO shows that it is writable, has evicted keys, or has refused a command of
// its primary.
func (c *Checks) Check(address string, info reply.Info) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last = c.check(address, info); c.last != nil {
		c.last = fmt.Errorf("the replica %s may differ from its primary: %w", address, c.last)
	}
	return c.last
}

// Last returns the result of the last Check.
func (c *Checks) Last() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last
}

func (c *Checks) check(address string, info reply.Info) error {
	const resync = "restart it without its data"
	now := evictions{info.Field("master_replid"), info.Int("evicted_keys")}
	if least := c.evicted[address]; least.history != now.history || now.count < least.count {
		lists.Put(&c.evicted, address, now)
	}
	// A server that has had replicas of its own may have evicted keys as a primary, which is harmless.
	hadReplicas := info.Field("sync_full") != "0" || info.Field("sync_partial_ok") != "0"
	switch {
	case info.Field("slave_read_only") != "1":
		return errors.New("it accepts writes: set replica-read-only yes, and " + resync)
	case now.count > c.evicted[address].count, now.count > 0 && !hadReplicas:
		// This case precedes the next, because a full replica also refuses writes, and eviction is the better
		// diagnosis.
		return errors.New("it has evicted keys (evicted_keys): set replica-ignore-maxmemory yes, and " + resync)
	case info.Field("unexpected_error_replies") != "0":
		return errors.New("it has refused a command of its primary (unexpected_error_replies): correct what its log names, and " + resync)
	}
	return nil
}
