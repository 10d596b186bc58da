package readthrough

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/entries"
	"github.com/go-nearcache/nearcache/internal/reads/deps"
	"github.com/go-nearcache/nearcache/internal/reads/expiry"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// The functions in this file record which items the Compute of a derived value reads. A derived value may be cached for
// as long as L1 may cache all these inputs.

// addInput records a key as an input of a derived value, and returns its Redis key.
func (p *Pipeline) addInput(set *deps.Set, key string, notBefore localcache.Instant) (full string) {
	full = p.Keys.Full(key)
	set.Add(p.Servers, full)
	// Check for a bypass or a closed cache after Add. The code that sets such a flag afterwards invalidates the derived
	// values of all recorded inputs. In the other order, that could happen between the check and Add, and this derived
	// value would stay cached.
	if notBefore == localcache.Never || p.Flags()&readpolicy.SkipsL1 != 0 {
		set.Refuse(full, deps.Bypassed)
	}
	return full
}

// recordHit records a hit as an input of a derived value. An invalidation between the hit and this call would not reach
// the derived value. So recordHit adds the key, and then checks that L1 still holds the same record.
func (p *Pipeline) recordHit(ctx context.Context, l entries.Lookup, q readpolicy.Resolved) {
	set := loadcall.InputsOf(ctx)
	full := p.addInput(set, l.Key, q.NotBefore)
	switch held, info, _ := p.View.PeekValue(l.Hash); {
	case held != l.Found:
		set.Changed(full)
	case held.L1Only && held.Missing:
		set.Confirm(full, info.Epoch, info.Deadline)
		set.NoteUnpushed(held.At)
	case held.L1Only:
		set.Refuse(full, notStored)
	default:
		set.Confirm(full, info.Epoch, p.L1.InputDeadline(held, info.Deadline))
	}
}

const notStored = "was not stored, so nothing would invalidate it: see Explain of its cache, and Config.NegativeTTL for an absent item"

// recordMisses records the unanswered keys as inputs of a derived value. It runs before their fetch, so that no
// invalidation is missed. Call done once the keys are answered.
func (p *Pipeline) recordMisses(set *deps.Set, notBefore localcache.Instant, batch []keyRead) (done func()) {
	open := make([]string, len(batch)) // the Redis keys
	for i := range batch {
		if k := &batch[i]; !k.answered {
			open[i] = p.addInput(set, k.Key, notBefore)
		}
	}
	return func() {
		for i, full := range open {
			if full != "" {
				p.recordMiss(set, full, &batch[i])
			}
		}
	}
}

func (p *Pipeline) recordMiss(set *deps.Set, full string, k *keyRead) {
	if !k.answered || k.early || k.answer.Stale || errs.Failure(k.answer.Err) != nil || !k.flight.Ended() {
		set.Refuse(full, deps.Failed)
		return
	}
	f := k.flight
	switch reply, deadline := f.Published.Reply, localcache.Instant(f.InputDeadline.Load()); {
	case f.Published.Stored:
		if set.Changed(full); f.Published.Absent && p.Expiry.NegativeTTL == 0 {
			set.Refuse(full, notStored)
		}
	case deadline != 0:
		set.Confirm(full, f.From.Shard.Epoch(), deadline)
	case f.Published.Err == nil || f.Published.Absent:
		set.Refuse(full, notStored)
	case reply != nil && reply.State == l2.Missing && f.Token.Of(reply.Shard) &&
		f.MaxTTL > 0 && p.Owner(k.Key).Pushes():
		// The key is missing, and Redis will push its creation. So the derived value may be cached even without
		// Config.NegativeTTL. That does not hold on a bus, where a node does not announce the values that it loads.
		set.Confirm(full, reply.Shard.Epoch(), reply.Fetched.Add(p.Expiry.Local(expiry.Entry{})))
		if reply.Unregistered {
			set.ExpireAt(reply.Fetched.Add(p.Staleness))
			set.NoteUnpushed(reply.Fetched)
		}
	default:
		set.Refuse(full, notStored)
	}
}
