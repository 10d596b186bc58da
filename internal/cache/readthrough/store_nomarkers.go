package readthrough

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"github.com/go-nearcache/nearcache/internal/cache/predict"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// noMarkersStrategy is the strategy of Config.NoMarkers. No load takes a lease: see outage.go. A load stores its value
// if the key is still empty.
//
// Deleting an empty key causes no invalidation, so a node cannot know that another node's write has outdated its load.
// But it knows its own writes, and its readers' staleness bounds. Two rules use that.
//
// First, a write of this node keeps the load from storing its value. A value that is already on its way is deleted
// again, and fetches wait until then. Otherwise a node would not read its own write:
//
//  1. The loader reads v1.
//  2. This node commits v2, and deletes the key, which is still empty.
//  3. The load stores v1, and the writer's next read gets v1.
//
// Second, a read with its own staleness bound, such as Fresh, may find the key empty while this node is loading it. If
// that load began too early for the read, the read does not take its value, and loads again: see supersedes.
var noMarkersStrategy = strategy{
	rules:       rules{loading: forAllReaders, fillsL1: true},
	acquire:     (*Storer).skipLeases,
	usefulUntil: (*Storer).usefulWhileCached,
	store:       (*Storer).storeUnmarked,
	release:     (*Storer).releaseNothing,
}

// errNoMarkers is the reason for a load without a lease under Config.NoMarkers. Such a load still stores its result.
var errNoMarkers = errors.New("the cache writes no markers")

// unmarked reports whether the attempt stores its result without a lease.
func (a *attempt) unmarked() bool { return errors.Is(a.noLeaseReason, errNoMarkers) }

// overwritten reports whether this node has written the key since the flight claimed its load.
func (a *attempt) overwritten() bool { return a.claim.Result.status.overwritten.Load() }

// skipLeases sends nothing, and only records in each attempt whether its result may be stored in Redis.
func (st *Storer) skipLeases(_ context.Context, attempts []*attempt) {
	for _, a := range attempts {
		if a.step == loadWithoutLease {
			a.noLeaseReason = a.reasonFromReply()
		} else {
			a.noLeaseReason = cmp.Or(st.checkWritable(a), errNoMarkers)
		}
	}
}

// storeUnmarked stores the results in the keys that are still empty. L1 caches a result that Redis does not store for
// at most MaxStaleness, as during an outage.
func (st *Storer) storeUnmarked(_ context.Context, attempts []*attempt) {
	var creating, superseding []*attempt
	for _, a := range attempts {
		earlier := a.supersedes
		switch {
		case !a.unmarked():
			st.cacheUnleased(a)
		case !a.encoded.ok:
		case a.overwritten():
			st.noteUnstored(a.Key, nil)
		case earlier != nil && (a.outcome.absent || !bytes.Equal(earlier.data, a.encoded.data)):
			superseding = append(superseding, a)
		case a.outcome.absent:
			st.cacheL1Only(a)
		case earlier == nil && !a.encoded.entry.NoStore:
			creating = append(creating, a)
		}
	}
	lasting := st.caller.borrow() // never ends, so that an outdated value is always deleted again
	st.sendUnmarked(lasting, creating, st.Leases.CreateEach)
	st.sendUnmarked(lasting, superseding, st.replaceAndAnnounce)
}

func (st *Storer) sendUnmarked(ctx context.Context, attempts []*attempt, send func(context.Context, []l2.Replacement)) {
	if len(attempts) == 0 {
		return
	}
	stores := lists.Map(attempts, st.unmarkedStore)
	pushed, release := st.Board.waiters.Add(attempts[0].Key)
	defer release()
	send(ctx, stores)
	if len(stores) == 1 && stores[0].Replaced {
		st.awaitOwnPush(stores[0].Key, pushed)
	}
	var outdated []l2.Replacement
	for i, a := range attempts {
		s := stores[i]
		switch {
		case a.overwritten() && s.Err != nil: // Redis may have stored the old value despite the error
			st.Redis.QueueDelete(s.Key)
		case a.overwritten() && s.Replaced:
			outdated = append(outdated, l2.Replacement{Key: s.Key, Expected: string(s.Data)})
		case s.Replaced:
			a.outcome.stored = true
			if s.TTL > 0 {
				a.claim.Result.created = &storedValue{data: s.Data, began: a.began}
			}
			st.Invalidate(s.Key, localcache.Local)
			continue
		default:
			st.cacheL1Only(a)
		}
		st.Predictor.ExcludeFromStats(a.Key, predict.NoInvalidations)
		st.noteUnstored(a.Key, s.Err)
	}
	st.undoStores(ctx, outdated)
}

// unmarkedStore returns the command that stores a result under Config.NoMarkers. A not-found result stores nothing, and
// only deletes the outdated value of an earlier load.
func (st *Storer) unmarkedStore(a *attempt) l2.Replacement {
	s := l2.Replacement{Key: st.Keys.Full(a.key)}
	if earlier := a.supersedes; earlier != nil {
		s.Expected = string(earlier.data)
	}
	if !a.outcome.absent {
		s.Data, s.TTL = st.remoteForm(a, &l2.Reply{State: l2.Missing})
	}
	st.Predictor.ExcludeFromStats(a.Key, predict.RefreshInvalidations)
	return s
}

// undoStores deletes loaded values that may have reached Redis after this node wrote their keys, and so may be
// outdated.
func (st *Storer) undoStores(ctx context.Context, deletions []l2.Replacement) {
	if len(deletions) == 0 {
		return
	}
	st.replaceAndAnnounce(ctx, deletions)
	for _, deletion := range deletions {
		if deletion.Err != nil {
			st.Redis.QueueDelete(deletion.Key)
		}
		st.Invalidate(deletion.Key, localcache.Local)
	}
}

// replaceAndAnnounce replaces values in Redis, and announces the keys on the bus, because other nodes may have cached
// the old values.
func (st *Storer) replaceAndAnnounce(ctx context.Context, replacements []l2.Replacement) {
	st.Leases.ReplaceMany(ctx, replacements)
	keys := lists.Map(replacements, func(p l2.Replacement) string { return p.Key })
	_ = st.Redis.Announce(ctx, keys) // a failed announcement is retried in the background
}
