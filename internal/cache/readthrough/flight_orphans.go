package readthrough

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/cache/loadcall"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// addReader counts the caller as a reader of its unanswered keys, so that their loads are not cancelled as unwanted.
// Background reads are not counted. Call it before waiting for a flight or starting a load. The first call must be on
// the caller's goroutine, and later calls do nothing.
func (d *Driver) addReader() {
	c := &d.caller
	if c.batch == nil || !d.plan.waits() || d.plan.priority == loadcall.Background {
		return
	}
	c.counted = c.batch.Unanswered()
	c.batch = nil
	d.Runner.Readers.Join(c.counted...)
}

// removeReader undoes addReader when the caller returns. A caller that fail-safe has answered early counts as a
// reader until its deadline, because its loads are meant to go on.
func (d *Driver) removeReader(ctx context.Context) {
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
func (d *Driver) audienceOf(attempts []*attempt) (audience loadcall.Audience) {
	if d.plan.rules.private() { // such a load ends with its caller
		return audience
	}
	audience.Keys = lists.Map(attempts, func(a *attempt) localcache.Key { return a.Key })
	audience.Background = d.plan.priority == loadcall.Background
	for _, a := range attempts {
		audience.KeptUntil = max(audience.KeptUntil, d.storer.usefulUntil(a))
	}
	return audience
}
