package readthrough

import (
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/localcache"
)

// join returns the key's running flight if its result will be recent enough. Otherwise it returns a new flight, which
// the caller leads, and must pass to drive or driveAside.
func (d *Driver) join(l Lookup) (_ *flight, leads bool) {
	from := d.Servers.ReaderOf(d.Keys.Prefix, l.Key, d.plan.NotBefore)
	reader := inflight.Reader{From: from, NotBefore: d.plan.NotBefore, HasLoader: d.plan.loads()}
	if d.keepsOwnPriority() { // [MaxConcurrentLoads]
		reader.NotBefore = localcache.Never
	}
	prepare := func(f *flight) { d.prepare(f, l.Key) }
	f, leads := inflight.Join(&d.Board.flights, inflight.Name{Key: l.Hash}, reader, prepare)
	if !leads {
		d.Counts.Coalesced.Add(1)
		return f, false
	}
	d.fetcher.noteOlderEntry(&f.Fetch, l.Result)
	d.fetcher.assignServer(&f.Fetch, from)
	return f, true
}

// leadUnshared returns a new flight that no other reader can join, or nil if the key needs no refill.
func (d *Driver) leadUnshared(l Lookup) *flight {
	f := new(flight)
	from, needed := d.fetcher.beginUnshared(&f.Fetch, l)
	if !needed {
		return nil
	}
	d.prepare(f, l.Key)
	d.fetcher.assignServer(&f.Fetch, from)
	return f
}

// prepare sets what other readers may see of a new flight. The flight must already have its token. Otherwise a write
// between the two steps would leave the token current, and a reader that joins later could get a load from before it.
func (d *Driver) prepare(f *flight, key string) {
	f.setKey(key)
	f.span = d.span
	f.beganAt = d.Board.clock.Load()
	f.status.begin()
	f.stealable = d.queue.long && !d.keepsOwnPriority()
}
