package servers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/redis/replica"
	"github.com/go-nearcache/nearcache/internal/redis/topology"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// A Coverage is a set of primaries that own all keys, and the epochs of their tracking connections. While it holds, every write
// under a tracked prefix is pushed. A reader that must know all keys needs that, unlike one that knows only the keys it has read.
type Coverage struct {
	pool    *Pool
	Servers []*Server
	epochs  []uint64
}

// Errors that pass when the topology has settled.
var (
	errUncovered = errors.New("some slots have no tracked primary")
	errMigrating = errors.New("a slot is moving to a primary that is not tracked yet, because it owned no slots")
)

// CheckTracked returns why a primary pushes nothing under a prefix, or nil. The error wraps ErrNoTracking or ErrLinkDown of package tracking.
// It ignores connections that are only being replaced.
func (p *Pool) CheckTracked(prefix string) error {
	if !underOneOf(prefix, p.Tracked()) {
		return fmt.Errorf("%w: Client.SetUntracked has turned it off for %q", tracking.ErrNoTracking, prefix)
	}
	all, err := p.Every()
	if err != nil {
		return fmt.Errorf("%w: %w", tracking.ErrLinkDown, err)
	}
	for _, s := range all {
		if s.Degraded() {
			return fmt.Errorf("%w: the server %s is degraded to %q", tracking.ErrNoTracking, s.Node.Address, s.Mode())
		}
		if !s.Shard.Live() && !s.Tracking.Switching() && s.Tracking.Status().LastError != nil {
			return fmt.Errorf("%w: the server is %s", tracking.ErrLinkDown, s.Node.Address)
		}
	}
	return nil
}

// Cover returns the current coverage of a prefix, or why there is none.
func (p *Pool) Cover(prefix string) (*Coverage, error) {
	c := &Coverage{pool: p, Servers: p.All()}
	for _, s := range c.Servers {
		c.epochs = append(c.epochs, s.Shard.Epoch()) // first: whatever makes the checks below untrue ends an epoch
	}
	if err := p.CheckTracked(prefix); err != nil {
		return nil, err
	}
	if _, holds := c.Watermark(); !holds || p.Uncovered() != nil || p.Slotted() && !claimAll(c.Servers) {
		return nil, errUncovered
	}
	return c, nil
}

// claimAll reports whether each slot has a server that has claimed it on its tracking connection. The routing learns of a lost slot later.
func claimAll(servers []*Server) bool {
	var all topology.SlotSet
	for _, s := range servers {
		if slots := s.slots(); slots != nil {
			all.Merge(slots)
		}
	}
	return all.Full()
}

// Watermark returns the oldest watermark of the servers, if the coverage still holds. It may be called on nil.
// In a cluster, [Pool.Contained] limits the watermark too.
func (c *Coverage) Watermark() (asOf localcache.Instant, holds bool) {
	if c == nil {
		return 0, false
	}
	asOf = localcache.Never
	for i, s := range c.Servers {
		asOf = min(asOf, s.Shard.AsOf()) // before the epoch, which then shows that the watermark belongs to it
		if s.Degraded() || !s.Shard.Live() || s.Shard.Epoch() != c.epochs[i] {
			return 0, false
		}
	}
	return asOf, slices.Equal(c.Servers, c.pool.All())
}

// containment is what the last CLUSTER NODES has shown. A primary without slots is not tracked, yet it holds the keys of a slot that
// it is importing, and accepts writes to them. No push and no CLUSTER SLOTS reveals that.
type containment struct {
	asOf     replica.Floor
	checking chan struct{} // holds a token during a check, so that those who wait share the next one
	broken   atomic.Bool
}

// Contained returns the latest instant at which the tracked primaries were known to hold all keys.
func (p *Pool) Contained() localcache.Instant {
	if !p.Slotted() {
		return localcache.Never
	}
	return p.containment.asOf.Load()
}

// CheckContained moves Contained to the present, unless it is later than notBefore already.
func (p *Pool) CheckContained(ctx context.Context, notBefore localcache.Instant) error {
	if p.Contained() > notBefore {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, p.RemoteTimeout)
	defer cancel()
	select {
	case p.containment.checking <- struct{}{}:
		defer func() { <-p.containment.checking }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if p.Contained() > notBefore {
		return nil
	}
	began, all := localcache.Now(), p.All()
	err := InParallel(all, func(s *Server) error {
		var report *topology.Report
		err := s.Send.Read(ctx, "CLUSTER NODES", 1, func(ctx context.Context) (err error) {
			report, err = topology.AskNodes(ctx, s.Send.Redis, s.Node)
			return err
		})
		if err != nil || contains(all, report.Owners) && contains(all, report.Targets) {
			return err
		}
		if !p.containment.broken.Swap(true) { // the server's absences may be wrong
			s.Tracking.flush(FlushTopology)
		}
		return errMigrating
	})
	if err == nil {
		p.containment.broken.Store(false)
		p.containment.asOf.Raise(began)
	}
	return err
}

// contains reports whether only these servers have slots in a placement.
func contains(servers []*Server, placement topology.Placement) bool {
	for node := range placement {
		if !slices.ContainsFunc(servers, func(s *Server) bool { return s.Node.ID == node.ID }) {
			return false
		}
	}
	return true
}

// FencePrimaries is Fence for a reader of all keys, who uses no replicas. It also moves Contained.
func (p *Pool) FencePrimaries(ctx context.Context) error {
	began := localcache.Now()
	return p.timeFence(ctx, func() error {
		if err := InParallel(p.All(), func(s *Server) error { return s.Tracking.fence(ctx) }); err != nil {
			return err
		}
		return p.CheckContained(ctx, began)
	})
}
