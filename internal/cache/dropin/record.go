package dropin

import (
	"cmp"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/cmdinfo"
	"github.com/go-nearcache/nearcache/internal/cache/deps"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/cache/readpolicy"
	"github.com/go-nearcache/nearcache/localcache"
)

// Uncached is why a derived value is not kept after a command that L1 does not answer.
const Uncached = "Compute sent a command that L1 does not cache through a drop-in client"

// recordedQuery is Query inside a Compute. It is always bounded, because the Compute may have readers with a tighter bound.
// ServeStale still applies where it would for a direct read. A reply cannot say that it is stale, so the lookup tells the Compute.
func (r *Cache) recordedQuery(now localcache.Instant, bound time.Duration, call *inflight.Call) Query {
	q := Query{Inputs: call.Inputs}
	if bound < 0 {
		if bound = r.staleness; !call.Bounded {
			q.acceptsStale = call
		}
	}
	q.Query = readpolicy.Query{Began: now, NotBefore: max(now.Add(-cmp.Or(bound, readpolicy.Fresh)), call.NotBefore), Bounded: true}
	return q
}

// A Recording holds the commands of one call that a Compute makes.
type Recording struct {
	client *Cache
	set    *deps.Set
	reads  []recordedRead
}

type recordedRead struct {
	key   string
	parts []string // the key is at parts[at], which is ignored
	at    int
}

// Record starts a recording for a query with Inputs.
func (r *Cache) Record(q *Query) *Recording { return &Recording{client: r, set: q.Inputs} }

// Add makes the keys of a command inputs. Call it before the command is looked up or sent. parts may be nil.
func (c *Recording) Add(parts []string) {
	c.set.NoteDropIn()
	each, keys := SplitMany(parts)
	if len(parts) > 1 && parts[0] == "mget" {
		each, keys = getOfAnyKey, parts[1:]
	}
	at := 1
	if len(keys) == 0 {
		if at = cmdinfo.KeyAt(parts); at == 0 {
			c.set.Refuse("", Uncached)
			return
		}
		each, keys = slices.Clone(parts), parts[at:at+1] // rueidis reuses the slice
	}
	for _, key := range keys {
		c.set.Add(c.client.config.Servers, key)
		c.client.admission.wanted(c.client.view.Key(key), commandOf(each, at))
		c.reads = append(c.reads, recordedRead{key, each, at})
	}
}

// End takes the deadlines of the inputs from their replies in L1. A reply there is the one that the call has returned, unless an
// invalidation is on its way. failed says that the call has returned an error instead of a reply.
func (c *Recording) End(failed bool) {
	r := c.client
	for _, read := range c.reads {
		var reply *CachedReply
		found, info, ok := r.view.PeekValue(r.view.Key(read.key))
		if ok {
			reply = (*found).find(read.parts, read.at, localcache.Now())
		}
		switch {
		case failed:
			c.set.Refuse(read.key, deps.Failed)
		case r.bypassesL1.Load() || !r.Tracks(read.key):
			c.set.Refuse(read.key, deps.Bypassed)
		case reply == nil || reply.is(isBrief):
			c.set.Refuse(read.key, "has a reply that L1 does not keep")
		default:
			c.set.Confirm(read.key, info.Epoch, reply.deadline)
		}
	}
}
