package flight

import (
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/entries"
	"github.com/go-nearcache/nearcache/internal/reads/inflight"
	"github.com/go-nearcache/nearcache/localcache"
)

// Join returns the key's running flight if its result will be recent enough. Otherwise it returns a new flight, which
// the caller leads, and must pass to Drive or DriveAside.
func (d *Driver) Join(l entries.Lookup) (_ *Flight, leads bool) {
	from := d.Servers.ReaderOf(d.Keys.Prefix, l.Key, d.plan.NotBefore)
	reader := inflight.Reader{From: from, NotBefore: d.plan.NotBefore, HasLoader: d.plan.Loads()}
	if d.keepsOwnPriority() { // [MaxConcurrentLoads]
		reader.NotBefore = localcache.Never
	}
	former := d.fetcher.FormerOf(l.Hash)
	prepare := func(f *Flight) {
		d.prepare(f, l.Key)
		f.SetFormer(former)
	}
	f, leads := inflight.Join(&d.Board.Flights, inflight.Name{Key: l.Hash}, reader, prepare)
	if !leads {
		d.Counts.Coalesced.Add(1)
		return f, false
	}
	d.fetcher.NoteOlderEntry(&f.Fetch, l.Result)
	d.fetcher.AssignServer(&f.Fetch, from)
	return f, true
}

// LeadUnshared returns a new flight that no other reader can join, or nil if the key needs no refill.
func (d *Driver) LeadUnshared(l entries.Lookup) *Flight {
	f := new(Flight)
	from, needed := d.fetcher.BeginUnshared(&f.Fetch, l)
	if !needed {
		return nil
	}
	d.prepare(f, l.Key)
	d.fetcher.AssignServer(&f.Fetch, from)
	return f
}

// prepare sets what other readers may see of a new flight. The flight must already have its token. Otherwise a write
// between the two steps would leave the token current, and a reader that joins later could get a load from before it.
func (d *Driver) prepare(f *Flight, key string) {
	f.SetKey(key)
	f.Span = d.Span
	f.beganAt = d.Board.Clock.Load()
	f.Status.Begin()
	f.Stealable = d.queue.long && !d.keepsOwnPriority()
}
