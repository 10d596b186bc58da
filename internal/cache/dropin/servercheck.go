package dropin

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/readpolicy"
	"github.com/go-nearcache/nearcache/localcache"
)

// A client library with its own connections can move to another primary while the tracked one keeps running. The watermark then says nothing about that client's data.
// So its reads need a second instant within their bound: the start of the last round trip in which the client itself reached the tracked server.

// A Witness holds that instant for one client. Fills confirm it, and a check at each heartbeat covers a client that only hits.
type Witness struct {
	confirmed atomic.Int64 // a localcache.Instant; every hit reads it

	client *Cache
	check  Check
	wake   background.Signal

	mu      sync.Mutex
	running bool
	until   localcache.Instant // the checks end then
	doubts  int                // signs of a move that Server.Recheck has not dealt with
	since   localcache.Instant // when the last doubt ended; earlier round trips confirm nothing
	next    *round             // the check that readers wait for, until it begins
}

// A Check identifies the client's server in one round trip. gone means that the client is closed.
type Check func(context.Context) (tracked, gone bool)

// A round is a check that somebody waits for.
type round struct {
	done    chan struct{}
	tracked bool // set before done is closed
}

const (
	unconfirmed = math.MinInt64
	forever     = math.MaxInt64

	// checkingTime is how long the checks go on after the last fill or refused hit. An idle client then sends nothing.
	checkingTime = 10 * time.Minute
)

// NewWitness returns a witness that has confirmed nothing yet.
func (r *Cache) NewWitness(check Check) *Witness {
	w := &Witness{client: r, check: check, wake: background.NewSignal(), until: math.MinInt64, since: math.MinInt64}
	w.confirmed.Store(unconfirmed)
	return w
}

// Exempt lets L1 answer without confirmations. It is for a cluster, whose nodes redirect a client that is at the wrong one.
func (w *Witness) Exempt() { w.confirmed.Store(forever) }

// Hit is Client.Hit for the witness's client.
func (w *Witness) Hit(ctx context.Context, key string) any {
	return w.client.hitOfGet(ctx, key, localcache.Instant(w.confirmed.Load()))
}

// CheckAlways starts checks that go on without reads.
func (w *Witness) CheckAlways() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.until = forever
	w.start()
}

// Checking reports whether the checks are running. Otherwise nothing is confirmed.
func (w *Witness) Checking() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.running
}

// Confirm records that a round trip of the client, which began at this instant, has reached the tracked server. It reports false if a doubt outweighs that.
func (w *Witness) Confirm(began localcache.Instant) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.start()
	return w.confirm(began)
}

// confirm needs mu.
func (w *Witness) confirm(began localcache.Instant) bool {
	counts := w.doubts == 0 && began >= w.since
	if counts {
		w.confirmed.Store(max(w.confirmed.Load(), int64(began)))
	}
	return counts
}

// Doubt records a sign that the client has moved. L1 stops answering it at once, and tracking follows if the address leads to another primary.
func (w *Witness) Doubt() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.doubts++
	w.confirmed.Store(unconfirmed)
	w.start()
	w.wake.Give()
}

// start starts or prolongs the checks. The caller holds mu.
func (w *Witness) start() {
	w.until = max(w.until, localcache.Now().Add(checkingTime))
	if !w.running {
		w.running = w.client.witnesses.start(w)
	}
}

// ask returns a check that has not begun yet, or nil if no check can confirm anything now.
func (w *Witness) ask() *round {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.start(); w.doubts > 0 || !w.running {
		return nil
	}
	if w.next == nil {
		w.next = &round{done: make(chan struct{})}
		w.wake.Give()
	}
	return w.next
}

// confirms waits for a check until ctx ends. r may be nil.
func (r *round) confirms(ctx context.Context) bool {
	if r == nil {
		return false
	}
	_ = background.Wait(ctx, r.done)
	select {
	case <-r.done: // also if ctx has ended meanwhile
		return r.tracked
	default:
		return false
	}
}

// prepare asks for the check that a read with its own bound needs. The read can then fence at the same time. w may be nil.
func (w *Witness) prepare(q *Query) {
	if w != nil && q.Bounded && q.round == nil && !q.checked && w.confirmed.Load() < int64(q.NotBefore) {
		q.round = w.ask()
	}
}

// vouches reports whether L1 may answer a read of the client. Only a read with its own bound waits for a check, once and for at most RemoteTimeout. w may be nil.
func (w *Witness) vouches(ctx context.Context, q *Query) bool {
	return w == nil || w.confirmed.Load() >= int64(q.NotBefore) || w.vouchesLate(ctx, q)
}

func (w *Witness) vouchesLate(ctx context.Context, q *Query) bool {
	r := w.client
	w.mu.Lock()
	w.start()
	servesStale := w.doubts == 0 && r.reader.OnDisconnect == readpolicy.ServeStale
	w.mu.Unlock()
	switch {
	case servesStale && (!q.Bounded || q.acceptsStale != nil) && !r.Server().Shard.Live():
		return true
	case !q.Bounded: // the checks may have failed a moment before the tracking connection
		return servesStale && w.confirmed.Load() >= int64(q.Began.Add(-r.reader.StaleLimit))
	}
	if w.prepare(q); !q.checked {
		ctx, cancel := context.WithTimeout(ctx, r.config.Servers.RemoteTimeout)
		defer cancel()
		q.checked, q.vouched = true, q.round.confirms(ctx)
	}
	return q.vouched && w.confirmed.Load() != unconfirmed
}

// run makes the checks until ctx ends, the client is closed, or nobody needs them.
func (w *Witness) run(ctx context.Context) {
	interval := w.client.config.Servers.Heartbeat
	var rechecks background.Backoff // a client that stays on another server causes a doubt with each check
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for gone := false; ; {
		doubts, waiting, ended := w.take(gone || ctx.Err() != nil)
		began := localcache.Now()
		switch {
		case ended:
			return
		case doubts > 0:
			if rechecks.Wait(ctx) && w.client.Server().Recheck(ctx) {
				w.settle(doubts)
			}
			continue
		case waiting != nil || w.confirmed.Load() <= int64(began.Add(-interval/2)):
			var tracked bool
			tracked, gone = w.check(ctx)
			w.finish(waiting, began, tracked)
		}
		select {
		case <-tick.C:
			rechecks.Reset()
		case <-w.wake:
		case <-ctx.Done():
		}
	}
}

// take returns the work for one turn of run. It fails the check that readers wait for, if there will be none.
func (w *Witness) take(stop bool) (doubts int, waiting *round, ended bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	waiting, w.next = w.next, nil
	if ended = stop || localcache.Now() > w.until; ended {
		w.running = false
		w.confirmed.Store(unconfirmed)
		w.client.witnesses.remove(w)
	}
	if waiting != nil && (ended || w.doubts > 0) {
		close(waiting.done)
		waiting = nil
	}
	return w.doubts, waiting, ended
}

// settle ends a number of doubts.
func (w *Witness) settle(doubts int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.doubts -= doubts
	w.since = localcache.Now()
}

// finish takes in the result of a check. waiting may be nil.
func (w *Witness) finish(waiting *round, began localcache.Instant, tracked bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if tracked = tracked && w.confirm(began); waiting != nil {
		waiting.tracked = tracked
		close(waiting.done)
	}
}

// withdraw drops a confirmation that is not later than an instant.
func (w *Witness) withdraw(until localcache.Instant) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.since = max(w.since, until); w.confirmed.Load() <= int64(until) {
		w.confirmed.Store(unconfirmed)
	}
}
