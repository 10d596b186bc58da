package readthrough

import (
	"errors"
	"slices"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/starvation"
	"github.com/go-nearcache/nearcache/localcache"
)

// A starved reader can wait for its fence until schedule.check. Its fetches would then outlast the read, and take the
// CPU time that the heartbeats need. So it takes the last good values of the keys that L1 holds. It must first check for
// missed deletions, which is much cheaper than a fetch, because it decodes nothing.

var errUnconfirmed = errors.New("nearcache: this process lacks the CPU time to confirm the value in time")

// fallBackUnconfirmed answers a starved reader's keys without a fetch, where it may.
func (r *read) fallBackUnconfirmed(batch []keyRead) {
	keys := r.unconfirmedKeys(batch)
	if len(keys) == 0 {
		return
	}
	checked := r.dropDeletedInBackground(lists.Map(keys, func(k *keyRead) localcache.Key { return k.Hash }))
	wanted := r.awaitCheck(checked)
	if wanted && slices.ContainsFunc(keys, func(k *keyRead) bool { return r.needsCheck(k, checked) }) {
		wanted = background.Wait(r.ctx, checked) == nil
	}
	if !wanted {
		for _, k := range keys {
			k.setAnswer(Result{Err: background.Cause(r.ctx)})
		}
		return
	}
	if r.Lifetime.Err() != nil { // Close has cut the check short
		return
	}
	for _, k := range keys {
		if last := r.FailSafe.Peek(k.Hash); r.mayServe(k.Key, last, r.plan.Began) {
			r.answerLastGood(k, last, errUnconfirmed)
		}
	}
}

// unconfirmedKeys returns the keys for fallBackUnconfirmed. A loader's read has none, because a stale input could fail
// that loader's own reader. A key has to be fetched after an unfinished Client.Fence, or a session would miss its write.
func (r *read) unconfirmedKeys(batch []keyRead) (keys []*keyRead) {
	if !r.outwaitedFence() || localcache.Now() < r.plan.schedule.check || r.plan.Nested {
		return nil
	}
	for i := range batch {
		k := &batch[i]
		if k.answered || k.Result != localcache.Stale {
			continue
		}
		if owner := r.owner(k.Key); owner.LastFence() <= owner.Shard.AsOf() {
			keys = append(keys, k)
		}
	}
	return keys
}

// outwaitedFence reports whether the reader has waited longer for a fence than one with spare CPU time does. That is a
// quarter of the time until schedule.check, and any timer may overshoot.
func (r *read) outwaitedFence() bool {
	check := r.plan.schedule.check
	return check != 0 && r.plan.unfenced > max(check.Sub(r.plan.Began)/2, starvation.MaxLag)
}

// needsCheck reports whether a starved reader's last good value must wait for the running check for deletions. Its own
// process may delay that check. So Redis counts as unreachable only if it has answered nothing during the read.
func (r *read) needsCheck(k *keyRead, checked <-chan struct{}) bool {
	select {
	case <-checked:
		return false
	default:
		return r.outwaitedFence() && r.owner(k.Key).Send.LastReply() >= r.plan.Began
	}
}
