package readthrough

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/cache/deps"
	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// The functions in this file record the reads of a Compute. A derived value may be kept for as long as L1 may keep its inputs.

// addInput makes a key an input.
func (p *Pipeline) addInput(set *deps.Set, key string, notBefore localcache.Instant) (full string) {
	full = p.Keys.Full(key)
	set.Add(p.Node.Servers, full)
	if notBefore == localcache.Never || p.Flags()&skipsL1 != 0 { // after Add: whoever sets such a flag then ends the sets
		set.Refuse(full, deps.Bypassed)
	}
	return full
}

// recordHit adds the key after the lookup. That is as good as before it if L1 still holds the same record afterwards.
func (p *Pipeline) recordHit(ctx context.Context, l Lookup, q Query) {
	set := inflight.InputsOf(ctx)
	full := p.addInput(set, l.Key, q.NotBefore)
	switch held, info, _ := p.View.PeekValue(l.Hash); {
	case held != l.Found:
		set.Changed(full)
	case held.Unstored && held.Missing:
		set.Confirm(full, info.Epoch, info.Deadline)
		set.NoteUnpushed(held.at)
	case held.Unstored:
		set.Refuse(full, notStored)
	default:
		set.Confirm(full, info.Epoch, p.inputDeadline(held, info.Deadline))
	}
}

// inputDeadline ends a derived value when the refresh of an input is due, because only a read of the input starts it.
// While the refresh is overdue, the input is read once per MaxStaleness.
func (p *Pipeline) inputDeadline(record *Record, deadline localcache.Instant) localcache.Instant {
	if record.at == 0 {
		return deadline
	}
	return min(deadline, max(record.at, localcache.Now().Add(p.staleness)))
}

const notStored = "was not stored, so nothing would invalidate it: see Explain of its cache, and Config.NegativeTTL for an absent item"

// recordMisses adds the keys of the open slots before they are fetched. Call done once they are answered.
func (p *Pipeline) recordMisses(set *deps.Set, notBefore localcache.Instant, batch []keyRead) (done func()) {
	open := make([]string, len(batch)) // the Redis keys
	for i := range batch {
		if s := &batch[i]; !s.answered {
			open[i] = p.addInput(set, s.Key, notBefore)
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

func (p *Pipeline) recordMiss(set *deps.Set, full string, s *keyRead) {
	if !s.answered || s.early || s.answer.Stale || errs.Failure(s.answer.Err) != nil || p.flights.Done(s.flight) != nil {
		set.Refuse(full, deps.Failed)
		return
	}
	fs := &s.flight.Data
	switch reply, deadline := fs.outcome.reply, localcache.Instant(fs.inputDeadline.Load()); {
	case fs.outcome.stored:
		if set.Changed(full); fs.outcome.absent && p.Expiry.NegativeTTL == 0 {
			set.Refuse(full, notStored)
		}
	case deadline != 0:
		set.Confirm(full, fs.from.Shard.Epoch(), deadline)
	case fs.outcome.err == nil || fs.outcome.absent: // a batch may still be writing the TTL into this reply
		set.Refuse(full, notStored)
	case reply != nil && reply.State == l2.Missing && s.flight.Token.Of(reply.Shard) && fs.maxTTL > 0 && p.owner(s.Key).Pushes():
		// Redis pushes any write of the item, so the absence needs no Config.NegativeTTL. A bus does not announce another node's load.
		set.Confirm(full, reply.Shard.Epoch(), reply.Fetched.Add(p.Expiry.Local(expiry.Entry{})))
		if reply.Unregistered {
			set.ExpireAt(reply.Fetched.Add(p.staleness))
			set.NoteUnpushed(reply.Fetched)
		}
	default:
		set.Refuse(full, notStored)
	}
}
