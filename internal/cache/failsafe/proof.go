package failsafe

import (
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// A proof is what the node knows about the deletions of one value under per-key tracking. Store.mu guards it.
type proof struct {
	until localcache.Instant // no deletion before this instant has outdated the value

	// tombstonesFrom is the earliest l2.Deletion.Until that concerns the value. Without it, a tombstone would also
	// drop the value that has followed its deletion.
	tombstonesFrom localcache.Instant

	// limit caps tombstonesFrom, so that a tombstone from well after the fetch counts even if its push was lost.
	limit localcache.Instant

	// A missing tombstone proves nothing if Redis may have lost it since the last check.
	losses      losses             // at that check
	promptUntil localcache.Instant // an earlier check directly follows the fetch or push, and so ignores evictions

	epoch    uint64 // of the key's server; a registration ends with it
	state    registration
	attempts uint8 // left to register the key

	outlivedEpoch bool // the registration lasted to the end of its epoch, and no check has followed the later push
}

// proofBytes is the heap that a proof takes.
const proofBytes = 64

// maxAttempts allows for the push of the node's own store, which can overlap the first attempt.
// Without a limit, a full tracking table would cause a loop.
const maxAttempts = 2

type registration uint8

const (
	unregistered registration = iota
	registered                // Redis pushes the key's next change
	pushed                    // a push has used up the registration
)

// extend advances a registered key's proof to the watermark. It reports whether the proof has lapsed: a deletion may
// have gone unnoticed while the tracking connection worked.
func (p *proof) extend(owner *servers.Server) (lapsed bool) {
	watermark := owner.Shard.AsOf() // before the epoch, to which it must belong
	if p.state == pushed || p.epoch != owner.LatestEpoch() {
		return true
	}
	if p.state == registered {
		p.until = max(p.until, watermark)
		p.tombstonesFrom = max(p.tombstonesFrom, min(watermark, p.limit))
	}
	return p.until < watermark
}

func (p *proof) takeAttempt() bool {
	if p.attempts == 0 {
		return false
	}
	p.attempts--
	return true
}

// losses are the counts of the servers with the item's tombstone and the cache's tombstone. nil means unknown.
type losses [2]*servers.LossCount

func (l losses) known() bool { return l[0] != nil && l[1] != nil }

// tombstoneLoss returns how Redis may have lost the tombstone of an unnoticed deletion before a check, or nil.
func (p *proof) tombstoneLoss(current losses, checked localcache.Instant) *obstacle {
	for i, now := range current {
		before := p.losses[i]
		evicted, why := now.Evicted > 0, evictions
		switch {
		case now.Run == "": // without INFO, nothing rules out a loss
			evicted, why = true, noInfo
		case before == nil:
		case before.Run == now.Run:
			evicted = now.Evicted != before.Evicted
		case p.state != registered && !p.outlivedEpoch: // the former server has pushed no deletion
			return newServer
		}
		if evicted && checked > p.promptUntil {
			return why
		}
	}
	return nil
}
