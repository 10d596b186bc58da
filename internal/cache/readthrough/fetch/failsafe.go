package fetch

import (
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/reads/expiry"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// backsOff reports whether a key's last load has failed within FailSafe.RetryAfter.
func (fr *Fetcher) backsOff(f *Fetch) bool {
	return fr.FailSafe != nil && fr.FailSafe.Peek(f.Key).Backoff != nil
}

// ExpectsFallback reports whether fail-safe can probably answer a flight's readers. That needs a last good value, and a
// reachable Redis if the value needs a check for missed deletions.
func (fr *Fetcher) ExpectsFallback(f *Fetch) bool {
	last := fr.FailSafe.Peek(f.Key)
	redisAnswers := fr.plan.AsksRedis && f.Reply.State != l2.Unavailable
	return !last.Value.Empty() && (!last.NeedsProof || redisAnswers)
}

// reserveLastGood takes a new flight's permission to save a last good value.
func (fr *Fetcher) reserveLastGood(f *Fetch) {
	if fr.plan.SavesLastGood {
		f.lastGood.Store(fr.FailSafe.Token(f.Key))
	}
}

// ReleaseLastGood gives that permission up. It may be called more than once.
func (fr *Fetcher) ReleaseLastGood(f *Fetch) {
	if fr.FailSafe != nil {
		fr.FailSafe.Release(f.Key, f.lastGood.Swap(0))
	}
}

// SaveLastGood passes a result to fail-safe, which saves last good values. Call it before the flight's readers get the
// result.
func (fr *Fetcher) SaveLastGood(f *Fetch, o miss.Outcome, entry expiry.Entry, reply *l2.Reply, loaded bool) {
	if !fr.plan.SavesLastGood || o.Err == nil && entry.NoStore {
		return
	}
	ttl := max(fr.Expiry.Local(entry), 0)
	if reply.TTL != l2.NoExpiry {
		ttl = min(ttl, reply.TTL)
	}
	asOf := reply.Fetched
	if !loaded && f.From.Primary != nil {
		asOf = min(asOf, fr.plan.NotBefore) // a replica may not have applied the deletions since NotBefore
	}
	fr.FailSafe.Observe(miss.Observation{
		Key: f.ItemKey, Hash: f.Key, Token: f.lastGood.Load(),
		Value: o.Value, Bytes: f.Bytes, Absent: o.Absent, Err: o.Err, Doubtful: o.Doubtful(),
		Loaded: loaded, Fetched: asOf, Expires: reply.Fetched.Add(ttl),
		Stored: o.Stored, Fill: f.Token, Shard: reply.Shard, FromPrimary: o.Source == loadcall.Primary,
	})
}
