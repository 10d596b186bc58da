package readthrough

import (
	"errors"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/cache/valuecodec"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// An encoded is a loaded result in the form that is stored.
type encoded struct {
	ok    bool // the result can be stored: it is an encoded value, or a not-found result
	data  []byte
	entry expiry.Entry
}

// encode encodes a loaded value for Redis. It also replaces the value with its decoded copy, so that the first reader
// gets the same value as later readers. A value that cannot be stored still goes to its readers.
func (st *Storer) encode(a *attempt) (result encoded) {
	if a.outcome.stale != nil {
		st.Rejections.note(a.Key, "its loader read a stale value: "+a.outcome.stale.Reason.Error())
		if st.plan.rules.needsLease() || st.plan.raw {
			// The loader has not failed, so FailSafe.RetryAfter must not apply. The field stale ensures that.
			a.outcome = outcome{err: st.staleInput(a.outcome.stale), stale: a.outcome.stale}
		}
	}
	if a.outcome.err != nil {
		entry := a.ttlLimit.Apply(expiry.Entry{}, st.Expiry.NegativeTTL)
		return encoded{ok: a.outcome.absent && a.outcome.stale == nil, entry: entry}
	}
	if st.plan.raw {
		return result
	}
	var err error
	if st.plan.rules.cachesResult() {
		result.entry, err = st.Expiry.Of(a.key, a.outcome.value)
		if err != nil && a.boundForRedis() {
			a.outcome = outcome{err: err}
			return result
		}
		result.entry = a.ttlLimit.Apply(result.entry, st.Expiry.TTL)
	}
	if result.data, err = st.Codec.EncodeLoaded(a.key, &a.outcome.value); err != nil {
		st.Rejections.note(a.Key, "it cannot be stored: "+err.Error())
		if errors.Is(err, valuecodec.ErrOversized) {
			st.Codec.LogTooLarge("Config.MaxValueBytes")
		} else {
			st.Counts.Unstored.Add(1)
		}
	}
	a.clip(a.outcome.value)
	result.ok = err == nil && a.outcome.stale == nil
	return result
}

// restoresOld reports whether the key gets back what it held before the lease, because the result must not replace
// that.
func (st *Storer) restoresOld(a *attempt, old *l2.Reply) bool {
	hidesOthers := a.outcome.absent && old.State == l2.Held && st.Codec.OnlyForOthers(old.Data)
	return !a.encoded.ok || a.encoded.entry.NoStore || hidesOthers
}

// fitsRedis reports whether a load has a value or a not-found result that Redis would store. With SourceLag, Redis
// may drop any result without telling the node, so no result counts.
func (st *Storer) fitsRedis(a *attempt) bool {
	lacksTTL := a.outcome.absent && st.Expiry.Absent(a.encoded.entry) == 0
	return st.SourceLag == 0 && !lacksTTL && !st.restoresOld(a, &a.reply)
}

// remoteForm returns the bytes and the TTL that replace a lease. A TTL of 0 means that the key is deleted instead. old
// is what the key held before the lease. Its values of other Config.Versions are stored again, even if the load has
// nothing to store. They are still valid, because any write would have ended the lease.
func (st *Storer) remoteForm(a *attempt, old *l2.Reply) (data []byte, ttl time.Duration) {
	switch {
	case st.restoresOld(a, old):
		return old.Remaining()
	case a.outcome.absent:
		return []byte(l2.AbsentMarker), st.absenceTTL(a, old)
	}
	var others []byte
	if old.State == l2.Held && old.TTL != 0 {
		others = old.Data
	}
	ttl = st.Expiry.Remote(a.encoded.entry, 0)
	data, shared := st.Codec.Merge(others, a.encoded.data, a.start)
	if shared && old.TTL > 0 {
		ttl = min(ttl, old.TTL) // the other versions in the key must not outlive their own TTL
	}
	st.L1.noteStoring(a.key, ttl)
	st.L1.watch.Stored(a.Key, a.outcome.value, data)
	return data, ttl
}

// absenceTTL returns the TTL of a not-found result in Redis. A shortened TTL looks like age to isRestoredAbsence.
func (st *Storer) absenceTTL(a *attempt, old *l2.Reply) time.Duration {
	ttl := st.Expiry.Absent(a.encoded.entry)
	if ttl < st.Expiry.NegativeTTL {
		st.L1.limitsAbsences.Store(true)
	}
	if old.State == l2.Negative { // with jitter, this result could be doubted too
		return ttl
	}
	return st.Expiry.RemoteAbsent(a.encoded.entry)
}

func (st *Storer) noteUnstored(k localcache.Key, reason error) {
	st.Counts.Unstored.Add(1)
	switch {
	case errors.Is(reason, errBusDown):
		st.Rejections.note(k, "the bus was down, so the load was kept only for Options.MaxStaleness")
	case reason != nil:
		st.Rejections.note(k, "Redis did not store what was loaded: "+reason.Error())
	default:
		st.Rejections.note(k, "the key was written while it was loaded")
	}
}

func (st *Storer) measureLoaded(a *attempt) {
	mayKeep := st.plan.savesLastGood || st.plan.rules.fillsL1 && !a.leased()
	if (mayKeep || st.L1.watch != nil) && a.outcome.err == nil {
		st.fetcher.measure(a.Fetch, a.outcome.value, func() int { return len(a.encoded.data) })
	}
}
