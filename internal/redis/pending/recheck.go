package pending

import (
	"context"
	"slices"
)

// A recheck is the repeat of an invalidation that was sent inside a transaction, whose end no scope reports. It is a
// second deletion with several rounds of RepeatDelay: it is sent after the first, and after each in which a caller's
// context has ended.
//
// The transaction may have ended before the invalidation, or be that of a test. So neither WaitPending nor Close waits
// until a recheck is due. A later write does not end it, because that write may be another transaction's.
type recheck struct {
	open  []<-chan struct{} // of the callers' contexts that have not ended, the latest first; nil never ends
	round int
}

const (
	maxRounds = 10  // ends the recheck of a context that lasts
	maxOpen   = 100 // limits a busy item's list of such contexts
)

// ScheduleRecheck schedules the recheck of the keys that may hold copies.
func (r *Repeats) ScheduleRecheck(ctx context.Context, keys []string) {
	for _, key := range keys {
		name, ok := r.store.Repeatable(key)
		if r.store.IsUnopened(key) {
			name, ok = key, true
		}
		if ok {
			r.schedule(&r.rechecks, key, name, 0, &recheck{open: []<-chan struct{}{ctx.Done()}})
		}
	}
}

// inherit takes over from an earlier recheck of the item. c is nil for a second deletion.
func (c *recheck) inherit(earlier *recheck) {
	if c == nil {
		return
	}
	for _, done := range earlier.open {
		if done != c.open[0] && !hasEnded(done) {
			c.open = append(c.open, done)
		}
	}
	if len(c.open) > maxOpen { // the last round stands in for the oldest contexts
		c.open = append(c.open[:maxOpen-1], nil)
	}
}

func hasEnded(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}

// nextRound is called when a deletion is due. It reports whether to send it now, and whether this round is its last.
// c is nil for a second deletion.
func (c *recheck) nextRound() (sends, isLast bool) {
	if c == nil {
		return true, true
	}
	c.round++
	before := len(c.open)
	c.open = slices.DeleteFunc(c.open, hasEnded)
	isLast = c.round == maxRounds || len(c.open) == 0
	return isLast || len(c.open) < before || c.round == 1, isLast
}
