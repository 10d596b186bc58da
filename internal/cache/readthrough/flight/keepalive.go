package flight

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// KeepAlive writes this node's alive key, so that nodes which wait for its leases do not take it for dead, and load the
// items themselves. All loads of a cache share one write per interval. KeepAlive returns when the next write is due.
func (env *Env) KeepAlive() localcache.Instant {
	due, now := env.nextKeepAlive.Load(), localcache.Now()
	if int64(now) >= due && env.nextKeepAlive.CompareAndSwap(due, int64(now.Add(l2.AliveInterval))) {
		env.Lifetime.GoOn(context.Background(), func(ctx context.Context) {
			env.Holders.KeepAlive(ctx, env.Keys.Prefix)
		})
	}
	return localcache.Instant(env.nextKeepAlive.Load())
}

// watchHolder checks whether the node that holds the lease still sends keepalives. It publishes the answer in the
// flight's status, from which readers decide on a hedged load. It returns when to check again, or 0 for never.
func (d *Driver) watchHolder(ctx context.Context, f *Flight) localcache.Instant {
	p := miss.Progress{State: miss.AwaitingLease}
	if l2.IsWriteMarker(f.Reply.Data) {
		if d.SourceLag == 0 { // a lagging loader may return an older value than the one that the marker has replaced
			p.Lease = f.Reply.Data
		}
		f.Status.Set(p)
		return 0
	}
	p.Lease, p.LeaseSince = f.Leases.Lease, f.Leases.Since
	holder := l2.HolderOf(d.Keys.Full(f.ItemKey), f.Reply.Data)
	publish := func() {
		p.Keys, p.Dead = holder.Keys, f.Leases.Unresponsive
		f.Status.Set(p)
	}
	publish()
	silent, until := d.Holders.Silent(ctx, holder, &f.Reply)
	f.Leases.NoteHolder(silent)
	publish()
	if until == localcache.Never {
		return 0
	}
	return until
}
