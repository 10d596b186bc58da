package readthrough

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// keepAlive writes this node's alive key, so that nodes which wait for its leases do not take it for dead, and load the
// items themselves. All loads of a cache share one write per interval. keepAlive returns when the next write is due.
func (e *executor) keepAlive() localcache.Instant {
	due, now := e.nextKeepAlive.Load(), localcache.Now()
	if int64(now) >= due && e.nextKeepAlive.CompareAndSwap(due, int64(now.Add(l2.AliveInterval))) {
		e.Lifetime.GoOn(context.Background(), func(ctx context.Context) { e.Node.Remote.Holders.KeepAlive(ctx, e.Keys.Prefix) })
	}
	return localcache.Instant(e.nextKeepAlive.Load())
}

// leasedAt returns from when on other nodes may wait for a lease of the attempts, or 0 for never. A refresh sets its
// lease only just before the old value expires.
func leasedAt(attempts []*attempt) (first localcache.Instant) {
	for _, a := range attempts {
		if a.refreshLock != nil {
			first = earlier(first, a.refreshLock.leasesAt)
		} else if a.marker != "" {
			return localcache.Now()
		}
	}
	return first
}

// watchHolder checks whether the node that holds the lease still sends keepalives. It publishes the answer in the
// flight's status, from which readers decide on a hedged load. It returns when to check again, or 0 for never.
func (e *executor) watchHolder(ctx context.Context, f *flight) localcache.Instant {
	p := progress{state: awaitingLease}
	if l2.IsWriteMarker(f.reply.Data) {
		if e.SourceLag == 0 { // a lagging loader may return an older value than the one that the marker has replaced
			p.lease = f.reply.Data
		}
		f.status.set(p)
		return 0
	}
	p.lease, p.leaseSince = f.leases.lease, f.leases.since
	holder := l2.HolderOf(e.Keys.Full(f.key), f.reply.Data)
	publish := func() {
		p.keys, p.unresponsive = holder.Keys, f.leases.unresponsive
		p.dead = p.unresponsive && holder.Named()
		f.status.set(p)
	}
	publish()
	var until localcache.Instant
	f.leases.unresponsive, until = e.Node.Remote.Holders.Silent(ctx, holder, &f.reply)
	publish()
	if until == localcache.Never {
		return 0
	}
	return until
}
