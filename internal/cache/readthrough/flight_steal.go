package readthrough

import "context"

// trySteal steals a flight if it is queued, unless it lingers there for the rest of its batch. The returned channel is
// closed when trySteal should be called again.
func (d *Driver) trySteal(f *flight) <-chan struct{} {
	p, changed := f.status.watch()
	switch {
	case p.lingers, !f.queued.Load():
	case d.serial():
		d.addToQueue([]*flight{f})
	default:
		d.stealAndLoad(f)
	}
	return changed
}

// stealAndLoad steals a flight if it is queued, and loads it at once on an extra goroutine.
func (d *Driver) stealAndLoad(f *flight) {
	if f.queued.CompareAndSwap(true, false) {
		one := []*flight{f}
		d.detach(one, func(ctx context.Context) { d.loadAndStore(ctx, one) })
	}
}
