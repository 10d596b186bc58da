package servers

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/go-nearcache/nearcache/tracking"
)

// recoveryInterval is how often recoveryLoop tests whether tracking works again on a degraded server.
const recoveryInterval = 5 * time.Second

// ModeSince returns when the mode last changed, or zero, and why the mode is not ByTracking.
func (t *Tracking) ModeSince() (since time.Time, reason error) { return t.mode.lastChange() }

// degrade switches the server from tracking to a weaker Mode, and logs why. connection is the number of the tracking
// connection that showed the problem. If a newer connection exists, degrade does nothing.
func (t *Tracking) degrade(ctx context.Context, connection uint64, reason error) {
	s, p := t.server, t.pool
	changed := t.mode.degrade(connection, reason, p.DegradedMode)
	if !changed {
		return
	}
	p.Listener.Wake()
	p.Logger.LogAttrs(ctx, slog.LevelWarn,
		"nearcache: L1 is degraded: the server sends no invalidations; will try again",
		slog.String("server", s.Node.Address), slog.String("mode", s.Mode().String()),
		slog.String("error", reason.Error()),
		slog.String("remedy", "find the cause with nearcache doctor, or set Options.Tracking to RequireBus"))
}

// promote makes L1 rely on tracking again for a degraded server, after the tracking connection with this number has
// delivered the invalidation of a test write. It does nothing if that connection has since been lost.
func (t *Tracking) promote(ctx context.Context, connection uint64) {
	s, p := t.server, t.pool
	changed := t.mode.promote(connection)
	if !changed {
		return
	}
	p.Listener.Wake()
	p.Logger.LogAttrs(ctx, slog.LevelInfo, "nearcache: L1 is kept coherent by tracking again",
		slog.String("server", s.Node.Address))
}

// verify tests with a write that the live tracking connection delivers invalidations, and promotes or degrades the
// server. Without Degrade, a missing push is an error.
func (t *Tracking) verify(ctx context.Context) error {
	connection, up := t.mode.connection()
	if t.mode.degraded() && !up {
		return nil
	}
	err := t.probe(ctx)
	noPush := errors.Is(err, tracking.ErrNoTracking)
	latest, _ := t.mode.connection()
	switch {
	case err == nil:
		t.promote(ctx, connection)
	case noPush && latest != connection:
		return t.verify(ctx) // the connection was replaced during the probe, so test the new one
	case noPush && t.pool.Degrade:
		t.degrade(ctx, connection, err)
		return nil
	}
	return err
}

// recoveryLoop degrades a server that starts to refuse tracking, and promotes it when tracking works again.
func (t *Tracking) recoveryLoop(ctx context.Context) {
	tick := time.NewTicker(retryInterval)
	defer tick.Stop()
	next := time.Now().Add(recoveryInterval)
	for {
		changed := false
		select {
		case <-t.mode.changed:
			changed = true
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		connection, up := t.mode.connection()
		due := changed || !time.Now().Before(next)
		switch {
		case t.source() == nil && (due || t.server.Unreachable()): // in an outage, retry at every tick
			next = time.Now().Add(recoveryInterval)
			_ = t.reopen(ctx) // Status reports the error
		case up && t.server.Degraded() && due:
			next = time.Now().Add(recoveryInterval)
			_ = t.verify(ctx)
		case !up && !changed: // wait a tick: the tracker sets LastError only after it has reported the loss
			if last := t.Status().LastError; errors.Is(last, tracking.ErrNoTracking) {
				t.degrade(ctx, connection, last)
			}
		}
	}
}

// UpdateDegraded switches degraded servers between ByMessages and ByTTL, as the bus comes and goes. L1 keeps its
// entries, because DegradedTTL limits their age in both modes.
func (p *Pool) UpdateDegraded() {
	for _, s := range p.All() {
		s.mode.updateDegraded(p.DegradedMode)
	}
}

// FlushDegraded drops L1's entries of the degraded servers, which rely on the bus, after bus messages were lost.
func (p *Pool) FlushDegraded() {
	for _, s := range p.All() {
		flushed := s.mode.ifDegraded(s.Shard.Flush)
		if flushed {
			p.Listener.Flushed(FlushGap)
		}
	}
}
