package dropin

import (
	"slices"

	"github.com/go-nearcache/nearcache/internal/cache/cmdinfo"
	"github.com/go-nearcache/nearcache/internal/cache/deps"
	"github.com/go-nearcache/nearcache/localcache"
)

// Uncached is why a derived value is not kept after a command that L1 does not answer.
const Uncached = "Compute sent a command that L1 does not cache through a drop-in client"

// commandsPerInput pays for the usual fill of an input. The hits of derived values save commands, but are not counted.
const commandsPerInput = 2

// A Recording holds the commands of one call that a Compute makes.
type Recording struct {
	cache *Cache
	set   *deps.Set
	reads []recordedRead
}

type recordedRead struct {
	key   string
	parts []string // the key is at parts[at], which is ignored
	at    int
}

// Record starts a recording for a query with Inputs.
func (c *Cache) Record(q *Query) *Recording { return &Recording{cache: c, set: q.Inputs} }

// Add makes the keys of a command inputs. Call it before the command is looked up or sent. parts may be nil.
func (r *Recording) Add(parts []string) {
	c := r.cache
	r.set.NoteDropIn()
	each, keys := SplitMany(parts)
	if len(parts) > 1 && parts[0] == "mget" {
		each, keys = getOfAnyKey, parts[1:]
	}
	at := 1
	if len(keys) == 0 {
		at = cmdinfo.KeyAt(parts)
		if at == 0 {
			r.set.Refuse("", Uncached)
			return
		}
		each, keys = slices.Clone(parts), parts[at:at+1] // rueidis reuses the slice
	}
	for _, key := range keys {
		r.set.Add(c.config.Servers, key)
		c.admission.markUseful(c.view.Key(key), commandOf(each, at))
		r.reads = append(r.reads, recordedRead{key, each, at})
	}
	c.budget.grant(commandsPerInput * len(keys))
}

// End takes the deadlines of the inputs from their replies in L1. A reply there is the one that the call has returned,
// unless an invalidation is on its way. failed says that the call has returned an error instead of a reply.
func (r *Recording) End(failed bool) {
	c := r.cache
	for _, read := range r.reads {
		var reply *CachedReply
		found, info, ok := c.view.PeekValue(c.view.Key(read.key))
		if ok {
			reply = (*found).find(read.parts, read.at, localcache.Now())
		}
		switch {
		case failed:
			r.set.Refuse(read.key, deps.Failed)
		case c.bypassesL1.Load() || !c.Tracks(read.key):
			r.set.Refuse(read.key, deps.Bypassed)
		case reply == nil || reply.is(isBrief):
			r.set.Refuse(read.key, "has a reply that L1 does not keep")
		default:
			r.set.Confirm(read.key, info.Epoch, reply.deadline)
		}
	}
}
