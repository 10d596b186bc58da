package readthrough

import (
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// mayPause reports whether FailSafe.RetryAfter may skip this read's loader after a failed load. A read that accepts no
// last good value, such as a Fresh read, would then return that old failure. So such a read calls the loader if the
// failure may have been only another reader's deadline.
func (d *driver) mayPause(last LastGood) bool { return d.plan.fallsBack || !last.Doubtful }

// mayServe reports whether there is a last good value, and the node is sure enough that its item was not deleted.
func (d *driver) mayServe(key string, last LastGood, asked localcache.Instant) bool {
	switch {
	case last.Value.Empty():
		return false
	case last.ProvenUntil >= asked.Add(-d.Node.MaxStaleness):
		return true
	case last.NeedsProof:
		return false
	}
	// A read with BypassRedis cannot check for missed deletions, so it gets no value that needs the check.
	return d.plan.asksRedis || !d.Node.Pushes.MustCheck(d.Keys.Prefix, key, localcache.Now().Add(-last.Age))
}

// expectsFallback reports whether fail-safe can probably answer a flight's readers. That needs a last good value, and a
// reachable Redis if the value needs a check for missed deletions.
func (d *driver) expectsFallback(f *flight) bool {
	last := d.FailSafe.Peek(f.Key)
	redisAnswers := d.plan.asksRedis && f.Data.reply.State != l2.Unavailable
	return !last.Value.Empty() && (!last.NeedsProof || redisAnswers)
}
