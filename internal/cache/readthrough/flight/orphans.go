package flight

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/store"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/localcache"
)

// AddReader counts the caller as a reader of its unanswered keys, so that their loads are not cancelled as unwanted.
// Background reads are not counted. Call it before waiting for a flight or starting a load. The first call must be on
// the caller's goroutine, and later calls do nothing.
func (d *Driver) AddReader() {
	c := &d.caller
	if c.batch == nil || !d.plan.Waits() || d.plan.Priority == loadcall.Background {
		return
	}
	c.counted = c.batch.Unanswered()
	c.batch = nil
	d.Runner.Readers.Join(c.counted...)
}

// RemoveReader undoes AddReader when the caller returns. A caller that fail-safe has answered early counts as a
// reader until its deadline, because its loads are meant to go on.
func (d *Driver) RemoveReader(ctx context.Context) {
	switch keys := d.caller.counted; {
	case len(keys) == 0:
	case d.caller.answeredEarly.Load():
		d.Runner.Readers.LeaveAfter(ctx, d.LeaseTTL(), keys...)
	default:
		d.Runner.Readers.Leave(ctx, d.plan.Began, keys...)
	}
}

// hasReader reports whether a reader is waiting for a key.
func (d *Driver) hasReader(key localcache.Key) bool { return d.Runner.Readers.Deserted(key) != nil }

// audienceOf says whose readers a loader call needs.
func (d *Driver) audienceOf(attempts []*store.Attempt) (audience loadcall.Audience) {
	if d.plan.Rules.Private() { // such a load ends with its caller
		return audience
	}
	audience.Keys = lists.Map(attempts, func(a *store.Attempt) localcache.Key { return a.Key })
	audience.Background = d.plan.Priority == loadcall.Background
	for _, a := range attempts {
		audience.KeptUntil = max(audience.KeptUntil, d.storer.UsefulUntil(a))
	}
	return audience
}
