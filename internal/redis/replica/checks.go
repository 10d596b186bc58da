package replica

import (
	"errors"
	"fmt"
	"sync"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// Checks judges whether the replicas of one primary mirror it. A replica pushes nothing for a write that it refuses, or for the deletion of a key
// that it lacks. Checks outlives the tracking connections. The zero value is ready.
type Checks struct {
	mu      sync.Mutex
	evicted map[string]evictions // by address
	last    error
}

// evictions is a replica's lowest evicted_keys within one history. A server is never a primary within a history that it replicates.
type evictions struct {
	history string
	count   int64
}

// Check returns an error unless INFO shows that a replica mirrors its primary.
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
	hadReplicas := info.Field("sync_full") != "0" || info.Field("sync_partial_ok") != "0" // it may have evicted as a primary
	switch {
	case info.Field("slave_read_only") != "1":
		return errors.New("it accepts writes: set replica-read-only yes, and " + resync)
	case now.count > c.evicted[address].count, now.count > 0 && !hadReplicas: // first, because a full replica also refuses writes
		return errors.New("it has evicted keys (evicted_keys): set replica-ignore-maxmemory yes, and " + resync)
	case info.Field("unexpected_error_replies") != "0":
		return errors.New("it has refused a command of its primary (unexpected_error_replies): correct what its log names, and " + resync)
	}
	return nil
}
