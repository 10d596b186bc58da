package readthrough

import (
	"context"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// electionPrefix follows the cache's prefix in the key that elects the node for a refresh. The marker cannot be in the item's
// own key, because the value must stay readable.
const electionPrefix = l2.ReservedPrefix + "refresh\x00"

// leaseMargin is how long before the expiry of a value that is being refreshed a lease replaces it.
const leaseMargin = 50 * time.Millisecond

// An election is this node's right to refresh one item.
//
// If the value expired during the load, its readers would load it a second time. So a lease replaces the value just before
// its expiry. Readers on all nodes wait for that lease, and any write ends it.
type election struct {
	right l2.Lease
	keep  bool // the load failed, so the right stays until its TTL ends and spares the source

	key      string
	old      l2.Reply
	seen     localcache.Instant // when old had its TTL
	leasesAt localcache.Instant // when the timer fires
	stop     func()             // returns once the timer is idle; nil before hold
	lease    string             // empty unless the timer has replaced the value
}

// confirmDue fetches the elected keys again, because another node may have finished a refresh since the first fetch.
// It returns the attempts whose value is still due, and was not written within Config.SourceLag.
func (r *read) confirmDue(ctx context.Context, elected []*attempt) (due []*attempt) {
	if len(elected) == 0 {
		return nil
	}
	r.ask(ctx, flightsOf(elected), len(elected) == 1)
	lagging := make([]bool, len(elected))
	if r.SourceLag > 0 { // after the fetch, because a writer sets the tombstone before the value
		keys, _ := r.addresses(flightsOf(elected))
		lagging = r.Node.Remote.Tombstones.WithinLag(ctx, keys, r.LeaseTTL())
	}
	for i, a := range elected {
		// The result could not be stored if the value expired before a lease replaced it. That script may take two round trips,
		// and the TTL is rounded to a millisecond.
		late := a.Data.reply.TTL/4 < 2*localcache.Now().Sub(a.Data.reply.Fetched)+time.Millisecond
		r.interpret(ctx, &a.Data)
		if a.Data.step == answer || late || lagging[i] || a.refusal != nil {
			r.release(ctx, []*attempt{a})
			r.end(a.flight, outcome{})
			continue
		}
		r.Counts.Refreshes.Add(1)
		a.election.hold(ctx, r.Node, r.Keys.Full(a.Data.key), a.Data.reply, r.newLease(ctx, len(elected)), r.LeaseTTL())
		due = append(due, a)
	}
	return due
}

// hold starts the timer that replaces the value with a lease.
func (e *election) hold(ctx context.Context, n *node.Node, key string, old l2.Reply, lease string, leaseTTL time.Duration) {
	e.key, e.old, e.seen = key, old, localcache.Now()
	e.leasesAt = old.Fetched.Add(old.TTL - min(leaseMargin, old.TTL/4))
	e.stop = background.AfterFunc(e.leasesAt.Sub(e.seen), func() {
		n.Survive(func() {
			if e.replaceOld(context.WithoutCancel(ctx), n.Remote, []byte(lease), leaseTTL) {
				e.lease = lease
			}
		})
	})
}

// replaceOld compares the TTL as well as the bytes. A value that was changed and changed back during the load has a longer
// TTL, and the loader may have seen the state in between.
func (e *election) replaceOld(ctx context.Context, remote *l2.Store, data []byte, ttl time.Duration) bool {
	left := e.old.TTL - localcache.Now().Sub(e.seen)
	replaced, _ := remote.Leases.ReplaceDue(ctx, e.key, rueidis.BinaryString(e.old.Data), data, ttl, left)
	return replaced
}

// replace stores the result, or deletes the key if ttl is 0, unless somebody has written the key since it was found due.
func (e *election) replace(ctx context.Context, remote *l2.Store, data []byte, ttl time.Duration) bool {
	if e.stop(); e.lease == "" {
		return e.replaceOld(ctx, remote, data, ttl)
	}
	replaced, err := remote.Leases.Replace(ctx, e.key, e.lease, data, ttl)
	if err == nil {
		e.lease = ""
	}
	return replaced
}

// end removes the lease, if it still stands, and the right.
func (e *election) end(ctx context.Context, remote *l2.Store) {
	if e.stop != nil {
		e.stop()
	}
	if e.lease != "" {
		_, _ = remote.Leases.Replace(ctx, e.key, e.lease, nil, 0)
	}
	if !e.keep {
		_, _ = remote.Leases.Replace(ctx, e.right.Key, e.right.Marker, nil, 0)
	}
}
