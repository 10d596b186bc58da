package simulation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

// This file has the two rules of stamps: a loaded value is not old after a restart from a snapshot, and it lacks no
// field in a rollout.

// checkRestored is checkStaleness for a value that was loaded before a restart, without the excuse of a lost write.
func checkRestored(h *history, r *read) string {
	l, losses := h.loadOf(r), h.lossesBefore(r.ended)
	if l == nil || len(losses) == 0 || h.config.NoMarkers {
		return ""
	}
	isFetched := l.ended.at+h.margin() < r.began.at // a running load answers its own readers
	if !h.endsWithSeenRestart(losses) || !l.began.before(losses[len(losses)-1].ended) || !isFetched {
		return ""
	}
	// A tag's invalidation leaves the item in L1, where no stamp is checked. Its age there counts from the disconnect.
	if limit, _ := h.boundOf(r); h.tagged && h.mayBeKeptFor(r, limit) {
		return ""
	}
	lossless := *h
	lossless.losses = nil
	if last := len(losses) - 1; r.began.before(losses[last].ended) {
		lossless.losses = losses[:last] // the read may have fetched what an earlier loss has brought back
	}
	return checkStaleness(&lossless, r)
}

func (h *history) lossesBefore(m moment) []*loss {
	return slices.DeleteFunc(slices.Clone(h.losses), func(l *loss) bool { return m.before(l.ended) })
}

// endsWithSeenRestart reports whether the last of some losses is a restart in a later second than the previous start.
func (h *history) endsWithSeenRestart(losses []*loss) bool {
	last, previousStart := losses[len(losses)-1], time.Duration(0)
	if len(losses) > 1 {
		previousStart = losses[len(losses)-2].ended.at
	}
	return last.restart && h.start.Add(last.ended.at).Unix() > h.start.Add(previousStart).Unix()
}

// With the option "rollout", two releases share a cache. Each read step also reads its key on both, and each write step
// invalidates or writes it. The releases have their own clients, on routes without faults.
type rollout struct {
	clients []*nearcache.Client
	old     *nearcache.Cache[oldProfile]
	new     *nearcache.Cache[newProfile]
}

type (
	oldProfile struct{ Name string }
	newProfile struct {
		Name      string
		Suspended bool
	}
)

func (w *world) openRollout() (err error) {
	if !w.rollsOut {
		return nil
	}
	if w.rollout.old, err = openRelease(w, oldProfile{"Ada"}); err != nil {
		return err
	}
	w.rollout.new, err = openRelease(w, newProfile{"Ada", true})
	return err
}

func openRelease[V any](w *world, row V) (*nearcache.Cache[V], error) {
	const prefix = "profile:"
	client, err := w.openSideClient(prefix)
	if err != nil {
		return nil, err
	}
	w.rollout.clients = append(w.rollout.clients, client)
	config := nearcache.Config[V]{
		Prefix: prefix, TTL: w.config.TTL, Version: w.config.Version,
		RefreshAhead: w.config.RefreshAhead, StaleWhileRevalidate: w.config.StaleWhileRevalidate, DetachedRefresh: true,
		Load: func(ctx context.Context, _ string) (V, error) { return row, background.Pause(ctx, w.loadTime) },
	}
	if w.config.Codec.Encode != nil {
		config.Codec.Encode = func(value V) ([]byte, error) { return json.Marshal(value) }
		config.Codec.Decode = nearcache.JSON[V]().Decode
	}
	if w.writeThrough {
		config.Store = func(context.Context, string, V) error { return nil }
	}
	return nearcache.New(client, config)
}

// startRollout starts the calls that accompany a step. Faults of Redis may make them fail.
func (w *world) startRollout(s step) {
	if !w.rollsOut {
		return
	}
	key := strconv.Itoa(s.key)
	w.startCaller(func() {
		switch way := (s.node + s.key) % (len(writtenKeys) + 1); {
		case !slices.Contains(writeActions, s.do):
			_, _ = w.rollout.old.Get(w.ctx, key)
		case w.writeThrough:
			_ = w.rollout.old.Set(w.ctx, key, oldProfile{"Ada"})
		case way < len(writtenKeys):
			_ = writeAs(w.ctx, w.rollout.old, writtenKeys[way], key, oldProfile{"Ada"})
		default:
			_ = w.rollout.old.Invalidate(w.ctx, key)
		}
	})
	w.startCaller(func() {
		if profile, err := w.rollout.new.Get(w.ctx, key); err == nil && !profile.Suspended {
			w.record(func(now moment) { w.h.incomplete = append(w.h.incomplete, now) })
		}
	})
}

func checkFields(h *history) string {
	if len(h.incomplete) == 0 {
		return ""
	}
	return fmt.Sprintf("at %v, the new release has read a value without its new field", h.incomplete[0].at)
}

func closeAll(ctx context.Context, clients []*nearcache.Client) (err error) {
	for _, client := range clients {
		err = errors.Join(err, client.Close(ctx))
	}
	return err
}
