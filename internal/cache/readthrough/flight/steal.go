package flight

import "context"

// TrySteal steals a flight if it is queued, unless it lingers there for the rest of its batch. The returned channel is
// closed when TrySteal should be called again.
func (d *Driver) TrySteal(f *Flight) <-chan struct{} {
	p, changed := f.Status.Watch()
	switch {
	case p.Lingers, !f.queued.Load():
	case d.Serial():
		d.AddToQueue([]*Flight{f})
	default:
		d.StealAndLoad(f)
	}
	return changed
}

// StealAndLoad steals a flight if it is queued, and loads it at once on an extra goroutine.
func (d *Driver) StealAndLoad(f *Flight) {
	if f.queued.CompareAndSwap(true, false) {
		one := []*Flight{f}
		d.detach(one, func(ctx context.Context) { d.loadAndStore(ctx, one) })
	}
}
