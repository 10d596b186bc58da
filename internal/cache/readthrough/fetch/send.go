package fetch

import (
	"context"
	"errors"
	"slices"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/wire/conn"
)

// limitFetch shortens the timeout of a fetch by the time that the read has already waited for a fence in vain, by at
// most half.
func (fr *Fetcher) limitFetch(ctx context.Context) context.Context {
	if fr.plan.Unfenced == 0 {
		return ctx
	}
	timeout := fr.RemoteTimeout
	return send.WithTimeLimit(ctx, timeout-min(fr.plan.Unfenced, timeout/2))
}

// Send sends the fetch, and sets the reply of each flight. The TTLs come in the same round trip, so that L1 holds
// a value before its readers return. Otherwise the readers that arrive meanwhile would fetch and decode it again.
func (fr *Fetcher) Send(ctx context.Context, fetches []*Fetch, single bool) {
	if slices.ContainsFunc(fetches, fr.skipsRedis) {
		if fetches = slices.DeleteFunc(slices.Clone(fetches), fr.skipsRedis); len(fetches) == 0 {
			return
		}
	}
	if err := fr.awaitUndoneStores(ctx, fetches); err != nil {
		for _, f := range fetches {
			f.Reply = l2.Reply{State: l2.Unavailable, Err: err}
		}
		return
	}
	remote, fetchCtx := fr.Redis, ctx
	if slices.ContainsFunc(fetches, func(f *Fetch) bool { return !f.Confirmed }) {
		fetchCtx = conn.FromPrimary(ctx)
	}
	if single {
		f := fetches[0]
		f.Reply = remote.FetchFor(fetchCtx, f.From, fr.Keys.Full(f.ItemKey))
		f.noteRegistration(ctx)
		return
	}
	keys, from := fr.Addresses(fetches)
	batch := l2.BatchRead{WithTTLs: fr.needsTTLs(fetches), Size: &fr.Board.ItemSize, Timeouts: &fr.timeouts}
	replies := remote.FetchManyFrom(fetchCtx, keys, from, batch)
	for i, f := range fetches {
		f.Reply = replies[i]
		f.noteRegistration(ctx)
	}
	if fr.plan.Foreground && !fr.plan.Loads() && !fr.plan.AnyType {
		// MGET returns nil for a key that holds another type than string, so check the missing keys. A read with a
		// loader needs no check, because it fails to set its lease in such a key.
		err := remote.RefuseOtherTypes(ctx, keys, replies)
		for i, f := range fetches {
			f.Reply = replies[i]
			f.noteRegistration(ctx)
			if err != nil {
				f.Reply.Shard = nil // the check failed, so L1 must not cache a not-found result
			}
		}
	}
}

// needsTTLs reports whether anything uses the TTLs of a batch, which cost Redis one command for each key. Fail-safe,
// refreshes and derived values use them even while L1 can cache nothing. After a restart, they also show the age of
// not-found results.
func (fr *Fetcher) needsTTLs(fetches []*Fetch) bool {
	needsAge := func(f *Fetch) bool { return fr.mayPrecedeStart(f, fr.Expiry.NegativeTTL) }
	if !fr.plan.Foreground || slices.ContainsFunc(fetches, needsAge) {
		return true
	}
	mayFill := func(f *Fetch) bool { return f.Token.Live() && f.MaxTTL > 0 }
	usedBesidesL1 := fr.plan.SavesLastGood || fr.Refresher != nil || fr.plan.Inputs != nil
	return fr.plan.Rules.FillsL1 && (usedBesidesL1 || slices.ContainsFunc(fetches, mayFill))
}

// skipsRedis reports whether a flight must not ask Redis. If so, it sets a reply that says why.
func (fr *Fetcher) skipsRedis(f *Fetch) bool {
	switch {
	case !fr.plan.AsksRedis, fr.plan.Rules.ExtraLoad:
		f.Reply = l2.Reply{State: l2.NoRedis}
	case fr.Registry != nil && !fr.Registry.Findable(f.ItemKey):
		f.Reply = l2.Reply{State: l2.Unavailable, Err: errUnfindable}
	default:
		return false
	}
	return true
}

// FetchTTLs adds the keys' TTLs to the replies. Use it only for values that a lease will compare, because the key may
// have changed since.
func (fr *Fetcher) FetchTTLs(ctx context.Context, fetches []*Fetch) {
	if len(fetches) == 0 {
		return
	}
	keys, from := fr.Addresses(fetches)
	replies := lists.Map(fetches, func(f *Fetch) l2.Reply { return f.Reply })
	fr.Redis.FetchTTLs(ctx, keys, from, replies)
	for i, f := range fetches {
		f.Reply = replies[i]
	}
}

// Addresses returns the Redis key and the server of each fetch.
func (fr *Fetcher) Addresses(fetches []*Fetch) (keys []string, from []*servers.Server) {
	const few = 4
	if n := len(fetches); n <= few { // both lists escape through the interface Redis, so let them share an allocation
		var both struct {
			keys [few]string
			from [few]*servers.Server
		}
		keys, from = both.keys[:n:n], both.from[:n:n]
	} else {
		keys, from = make([]string, n), make([]*servers.Server, n)
	}
	for i, f := range fetches {
		keys[i], from[i] = fr.Keys.Full(f.ItemKey), f.From
	}
	return keys, from
}

// awaitUndoneStores delays a fetch while a load of this node is storing an outdated value, which the load will delete
// again. That happens only under Config.NoMarkers. Without the wait:
//
//  1. A load sends the store of v1.
//  2. This node commits v2 and deletes the key. The deletion reaches Redis before the store.
//  3. The writer's next read fetches v1, before the load has deleted v1 again.
//
// A load that is not storing yet will notice the write and store nothing, so it needs no wait.
func (fr *Fetcher) awaitUndoneStores(ctx context.Context, fetches []*Fetch) error {
	if !fr.NoMarkers {
		return nil
	}
	for _, f := range fetches {
		load := fr.Board.Loads.Running(f.Key)
		if load == nil || !load.Result.Status.Overwritten.Load() || load.Result.Status.Get().State != miss.Storing {
			continue
		}
		if err := background.Wait(ctx, load.Done); err != nil {
			return err
		}
	}
	return nil
}

var errUnfindable = errors.New("the generations of the item's tags are unknown")
