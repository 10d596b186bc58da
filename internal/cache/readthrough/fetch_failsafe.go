package readthrough

import (
	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// backsOff reports whether a key's last load has failed within FailSafe.RetryAfter.
func (fr *Fetcher) backsOff(f *Fetch) bool {
	return fr.FailSafe != nil && fr.FailSafe.Peek(f.Key).Backoff != nil
}

// expectsFallback reports whether fail-safe can probably answer a flight's readers. That needs a last good value, and a
// reachable Redis if the value needs a check for missed deletions.
func (fr *Fetcher) expectsFallback(f *Fetch) bool {
	last := fr.FailSafe.Peek(f.Key)
	redisAnswers := fr.plan.asksRedis && f.reply.State != l2.Unavailable
	return !last.Value.Empty() && (!last.NeedsProof || redisAnswers)
}

// reserveLastGood takes a new flight's permission to save a last good value.
func (fr *Fetcher) reserveLastGood(f *Fetch) {
	if fr.plan.savesLastGood {
		f.lastGood.Store(fr.FailSafe.Token(f.Key))
	}
}

// releaseLastGood gives that permission up. It may be called more than once.
func (fr *Fetcher) releaseLastGood(f *Fetch) {
	if fr.FailSafe != nil {
		fr.FailSafe.Release(f.Key, f.lastGood.Swap(0))
	}
}

// saveLastGood passes a result to fail-safe, which saves last good values. Call it before the flight's readers get the
// result.
func (fr *Fetcher) saveLastGood(f *Fetch, o outcome, entry expiry.Entry, reply *l2.Reply, loaded bool) {
	if !fr.plan.savesLastGood || o.err == nil && entry.NoStore {
		return
	}
	ttl := max(fr.Expiry.Local(entry), 0)
	if reply.TTL != l2.NoExpiry {
		ttl = min(ttl, reply.TTL)
	}
	asOf := reply.Fetched
	if !loaded && f.from.Primary != nil {
		asOf = min(asOf, fr.plan.NotBefore) // a replica may not have applied the deletions since NotBefore
	}
	fr.FailSafe.Observe(Observation{
		Key: f.key, Hash: f.Key, Token: f.lastGood.Load(),
		Value: o.value, Bytes: f.bytes, Absent: o.absent, Err: o.err, Doubtful: o.doubtful(),
		Loaded: loaded, Fetched: asOf, Expires: reply.Fetched.Add(ttl),
		Stored: o.stored, Fill: f.Token, Shard: reply.Shard,
	})
}
