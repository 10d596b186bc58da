package source

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/relay"
)

const (
	// queryTimeout bounds the calls to the database that deliver nothing.
	queryTimeout = 10 * time.Second

	// saveTimeout bounds saving a sweep's cursor, which also happens while the relay closes.
	saveTimeout = 2 * time.Second

	// The state of the database is read at twice the Poll interval, within these bounds.
	shortestStatusPause = 100 * time.Millisecond
	longestStatusPause  = 5 * time.Second

	// A slow read, such as with thousands of partitions, lengthens the pause to this many times its duration.
	statusIdleFactor = 20

	// Housekeeping pauses after each step for as long as that took, and at least this long.
	shortestHousekeepingPause = 5 * time.Millisecond
)

// A router is the part of a relay that delivers by claims. Prefix deletions, the status and housekeeping have a goroutine each,
// so that none of them holds up single keys.
type router struct {
	*Relay
	store  relay.Store
	client relay.Client

	claims     atomic.Pointer[[]relay.Claim] // as last registered
	registered time.Time                     // zero before the first registration
	sweepsDue  background.Signal
	claimed    background.Signal // new claims may have unclaimed changes
	running    sync.WaitGroup
}

// newRouter returns nil if the relay's outbox does not support claims.
func newRouter(r *Relay, client relay.Client) *router {
	outbox, ok := r.outbox.(interface{ Routing() relay.Store })
	if !ok {
		return nil
	}
	return &router{Relay: r, store: outbox.Routing(), client: client, sweepsDue: background.NewSignal(), claimed: background.NewSignal()}
}

// register renews the claims when they change or are due. The first success starts the goroutines, which run until ctx ends.
func (r *router) register(ctx context.Context) error {
	claims := r.client.Claims()
	if time.Since(r.registered) < relay.Renewal && slices.Equal(claims, *r.claims.Load()) {
		return nil
	}
	query, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	if err := r.store.Register(query, claims); err != nil {
		if errors.Is(err, relay.ErrOldSchema) {
			r.member.SetStatus(relay.Status{Problems: []string{err.Error()}})
		}
		return err
	}
	r.claims.Store(&claims)
	if r.registered.IsZero() {
		r.running.Go(func() { r.sweep(ctx) })
		r.running.Go(func() { r.monitor(ctx) })
		if store, ok := r.store.(relay.Housekeeper); ok {
			r.running.Go(func() { r.housekeep(ctx, store) })
		}
	}
	r.claimed.Give()
	r.registered = time.Now()
	return nil
}

// lostPrefixes returns the prefixes of the claims whose cache the client has closed, even if it has reopened it. What the relay has
// just delivered under them may have missed that cache on the other nodes. It must be delivered again, after the next registration.
func (r *router) lostPrefixes(claims []relay.Claim) (lost []string) {
	current := map[relay.Claim]bool{}
	for _, claim := range r.client.Claims() {
		current[claim] = true
	}
	for _, claim := range claims {
		if !current[claim] {
			lost = append(lost, claim.Prefix)
		}
	}
	return lost
}

// take delivers one batch of keys.
func (r *router) take(ctx context.Context) (relay.Batch, error) {
	if err := r.register(ctx); err != nil {
		return relay.Batch{}, err
	}
	var failure error
	var deadline time.Time // of all stages of the batch
	ctx, cancel := context.WithTimeout(ctx, 2*r.options.DeliveryTimeout)
	defer cancel()
	batch, err := r.store.Take(ctx, batchSize, func(ctx context.Context, own, foreign []string) (failed []string) {
		deadline = cmp.Or(deadline, time.Now().Add(r.options.DeliveryTimeout))
		ctx, cancel := context.WithDeadline(ctx, deadline)
		defer cancel()
		for _, keys := range [][]string{own, foreign} { // an ACL that forbids one foreign key fails its whole command
			again, err := r.invalidate(ctx, keys)
			failed, failure = append(failed, again...), errors.Join(failure, err)
		}
		lost := r.lostPrefixes(*r.claims.Load())
		for _, key := range own {
			if lists.UnderOneOf(key, lost) {
				failed = append(failed, key)
			}
		}
		return failed
	})
	if batch.Sweeps {
		r.sweepsDue.Give()
	}
	return batch, cmp.Or(err, ofTarget(failure))
}

// sweep deletes prefixes until ctx ends.
func (r *router) sweep(ctx context.Context) {
	for {
		sweep, err := r.step(ctx)
		if ctx.Err() != nil {
			return
		}
		delivered := 0
		if err == nil && sweep != nil && sweep.Done {
			delivered = 1
		}
		r.note(sweeping, attempt{delivered: delivered, reachedTarget: sweep != nil, err: err})
		if err != nil {
			_ = background.Pause(ctx, r.retryPause())
		} else if sweep == nil {
			_ = background.Wait(ctx, r.sweepsDue)
		}
	}
}

// step advances the next sweep for DeliveryTimeout, and saves its cursor. It returns nil if there is no sweep for this relay.
func (r *router) step(ctx context.Context) (*relay.Sweep, error) {
	lease := 2*r.options.DeliveryTimeout + saveTimeout
	query, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	claims := *r.claims.Load()
	sweep, err := r.store.TakeSweep(query, lease)
	if sweep == nil {
		return nil, err
	}
	if err = r.client.Step(ctx, sweep, time.Now().Add(r.options.DeliveryTimeout)); err != nil || ctx.Err() != nil {
		lease = 0
	}
	query, cancel = context.WithTimeout(context.WithoutCancel(ctx), saveTimeout)
	defer cancel()
	if slices.ContainsFunc(r.lostPrefixes(claims), func(prefix string) bool {
		return strings.HasPrefix(prefix, sweep.Prefix) || strings.HasPrefix(sweep.Prefix, prefix)
	}) {
		sweep.Done = false
		return nil, r.store.SaveSweep(query, sweep, 0)
	}
	return sweep, cmp.Or(ofTarget(err), r.store.SaveSweep(query, sweep, lease))
}

func (r *router) statusPause() time.Duration {
	return min(max(2*r.options.Poll, shortestStatusPause), longestStatusPause)
}

// housekeep makes steps of housekeeping until ctx ends.
func (r *router) housekeep(ctx context.Context, store relay.Housekeeper) {
	for {
		began := time.Now()
		query, cancel := context.WithTimeout(ctx, queryTimeout)
		more, err := store.Housekeep(query)
		cancel()
		if ctx.Err() != nil {
			return
		}
		r.note(housekeeping, attempt{err: err})
		pause := r.statusPause()
		if more {
			pause = max(time.Since(began), shortestHousekeepingPause)
		}
		idle, cancel := context.WithTimeout(ctx, pause)
		_ = background.Wait(idle, r.claimed)
		cancel()
	}
}

// monitor reads the state of the database until ctx ends.
func (r *router) monitor(ctx context.Context) {
	for {
		began := time.Now()
		query, cancel := context.WithTimeout(ctx, queryTimeout)
		status, err := r.store.Status(query)
		cancel()
		if ctx.Err() != nil {
			return
		}
		pause := r.statusPause()
		if err == nil {
			r.member.SetStatus(status)
			r.noteDeliveredUntil(cmp.Or(status.Oldest, began).Add(-time.Since(began))) // Oldest may be late by the duration of the read
			pause = max(pause, min(statusIdleFactor*time.Since(began), queryTimeout))
		}
		r.note(monitoring, attempt{err: err})
		_ = background.Pause(ctx, pause)
	}
}
