package dropin

import (
	"cmp"
	"slices"

	"github.com/go-nearcache/nearcache/internal/reads/deps"
	"github.com/go-nearcache/nearcache/localcache"
)

// Uncached is the reason why a derived value is not cached after its Compute has sent a command that L1 does not
// answer.
const Uncached = "Compute sent a command that L1 does not cache through a drop-in client"

// commandsPerInput is added to the allowance of extra commands for each input of a derived value, and pays for a usual
// fill. Without it the inputs might never be cached, because hits of derived values earn the allowance nothing.
const commandsPerInput = 2

// A Recording collects the keys that one call of a drop-in client reads, as inputs of the derived value being computed.
type Recording struct {
	cache *Cache
	set   *deps.Set
	reads []recordedRead
}

type recordedRead struct {
	key   string
	parts []string // the command; parts[at] is a placeholder for key
	at    int
}

// Record starts a recording. q.Inputs must not be nil.
func (c *Cache) Record(q *Query) *Recording { return &Recording{cache: c, set: q.Inputs} }

// Add registers the keys of a command as inputs. Call it before the command is looked up or sent, so that no
// invalidation is missed. parts is nil for a command that L1 does not cache.
func (r *Recording) Add(parts []string) {
	c := r.cache
	r.set.NoteDropIn()
	each, keys := SplitMany(parts)
	if len(parts) > 1 && parts[0] == "mget" {
		each, keys = getOfAnyKey, parts[1:]
	}
	at := 1
	if len(keys) == 0 {
		at = KeyAt(parts)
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
	c.allowance.grant(commandsPerInput * len(keys))
}

// End confirms each input with the deadline of its cached reply. If an input has no cached reply, the derived value is
// not cached. A cached reply equals the reply that the call has returned, unless an invalidation is on its way. failed
// means that the call has returned an error.
func (r *Recording) End(failed bool) {
	c := r.cache
	for _, read := range r.reads {
		var reply *CachedReply
		found, info, ok := c.view.PeekValue(c.view.Key(read.key))
		if ok {
			e, now := *found, localcache.Now()
			reply = cmp.Or(e.find(read.parts, read.at, now), e.findWhole(read.parts, now, forever))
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
