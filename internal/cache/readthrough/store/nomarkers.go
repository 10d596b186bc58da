package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/fetch"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/reads/predict"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// NoMarkersStrategy is the strategy of Config.NoMarkers. No load takes a lease: see outage.go. A load stores its value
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
// that load began too early for the read, the read does not take its value, and loads again: see Attempt.Supersedes.
var NoMarkersStrategy = Strategy{
	Rules:       miss.Rules{Loading: miss.ForAllReaders, FillsL1: true},
	acquire:     (*Storer).skipLeases,
	usefulUntil: (*Storer).usefulWhileCached,
	store:       (*Storer).storeUnmarked,
	release:     (*Storer).releaseNothing,
}

// errNoMarkers is the reason for a load without a lease under Config.NoMarkers. Such a load still stores its result.
var errNoMarkers = errors.New("the cache writes no markers")

// unmarked reports whether the attempt stores its result without a lease.
func (a *Attempt) unmarked() bool { return errors.Is(a.NoLeaseReason, errNoMarkers) }

// overwritten reports whether this node has written the key since the flight claimed its load.
func (a *Attempt) overwritten() bool { return a.Claim.Result.Status.Overwritten.Load() }

// skipLeases sends nothing, and only records in each attempt whether its result may be stored in Redis.
func (st *Storer) skipLeases(_ context.Context, attempts []*Attempt) {
	for _, a := range attempts {
		if a.Step == fetch.LoadWithoutLease {
			a.NoLeaseReason = a.ReasonFromReply()
		} else {
			a.NoLeaseReason = cmp.Or(st.checkWritable(a), errNoMarkers)
		}
	}
}

// storeUnmarked stores the results in the keys that are still empty. L1 caches a result that Redis does not store for
// at most MaxStaleness, as during an outage.
func (st *Storer) storeUnmarked(_ context.Context, attempts []*Attempt) {
	var creating, superseding []*Attempt
	for _, a := range attempts {
		earlier := a.Supersedes
		switch {
		case !a.unmarked():
			st.cacheUnleased(a)
		case !a.encoded.ok:
		case a.overwritten():
			st.noteUnstored(a.Key, nil)
		case earlier != nil && (a.Outcome.Absent || !bytes.Equal(earlier.Data, a.encoded.data)):
			superseding = append(superseding, a)
		case a.Outcome.Absent:
			st.cacheL1Only(a)
		case earlier == nil && !a.encoded.entry.NoStore:
			creating = append(creating, a)
		}
	}
	lasting := st.caller.Borrow() // never ends, so that an outdated value is always deleted again
	st.sendUnmarked(lasting, creating, st.Leases.CreateEach)
	st.sendUnmarked(lasting, superseding, st.replaceAndAnnounce)
}

func (st *Storer) sendUnmarked(ctx context.Context, attempts []*Attempt, send func(context.Context, []l2.Replacement)) {
	if len(attempts) == 0 {
		return
	}
	stores := lists.Map(attempts, st.unmarkedStore)
	pushed, release := st.Board.Waiters.Add(attempts[0].Key)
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
			a.Outcome.Stored = true
			if s.TTL > 0 {
				a.Claim.Result.Created = &miss.StoredValue{Data: s.Data, Began: a.began}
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
func (st *Storer) unmarkedStore(a *Attempt) l2.Replacement {
	s := l2.Replacement{Key: st.Keys.Full(a.ItemKey)}
	if earlier := a.Supersedes; earlier != nil {
		s.Expected = string(earlier.Data)
	}
	if !a.Outcome.Absent {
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
