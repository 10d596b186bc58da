package connector

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
)

const (
	// maxExclusive is how many exclusive connections the library's own commands (see LimitedKey) may use at once.
	maxExclusive = 32

	// idleConnections is how many exclusive connections stay open without traffic, unless
	// ClientOption.BlockingPoolMinSize is set.
	idleConnections = 4

	// trimInterval is how often surplus exclusive connections are closed. A connection that is no longer needed closes
	// after one to two intervals.
	trimInterval = 20 * time.Second
)

// A pool grows and shrinks rueidis's pool of exclusive connections, each of which serves one call at a time. rueidis's
// own cleanup would block all users of its pool for one round trip per closed connection, and would also close
// connections that steady traffic needs.
type pool struct {
	owner       *Connector
	base        int32 // connections that stay open without traffic
	dialTimeout time.Duration
	permits     chan struct{} // a semaphore: one token for each running command with a LimitedKey

	open atomic.Int32 // the number of open connections
	busy atomic.Int32 // callers that hold a connection or wait for one
	peak atomic.Int32 // the highest value of busy since the last trim

	dedicating atomic.Int32 // running calls of rueidis's Dedicate, whose dials the pool must count: see counts

	mu      sync.Mutex
	dials   int            // running background dials; never fewer than len(waiting)
	waiting []chan<- error // the callers that wait for a dial, oldest first
	timer   *time.Timer    // calls trim; runs while open exceeds base
}

func (p *pool) init(owner *Connector, option *rueidis.ClientOption) {
	p.owner = owner
	p.base = int32(cmp.Or(option.BlockingPoolMinSize, idleConnections)) //nolint:gosec // a number of connections
	p.dialTimeout = cmp.Or(option.Dialer.Timeout, rueidis.DefaultDialTimeout)
	p.permits = make(chan struct{}, maxExclusive)
}

// counts reports whether a dial with this purpose adds a connection to the pool. rueidis's Dedicate takes no context,
// so a dial without a purpose counts while a Dedicate is running.
func (p *pool) counts(dial purpose) bool {
	return dial == growPool || dial == unstated && p.dedicating.Load() > 0
}

func (p *pool) isIdle() bool { return p.busy.Load() == 0 }

// enter counts a caller until it calls leave.
func (p *pool) enter() {
	busy := p.busy.Add(1)
	for {
		peak := p.peak.Load()
		if busy <= peak || p.peak.CompareAndSwap(peak, busy) {
			return
		}
	}
}

func (p *pool) leave() {
	p.busy.Add(-1)
	p.owner.abortLeftovers()
}

// send sends commands on an exclusive connection, on the caller's goroutine.
func (p *pool) send(ctx context.Context, commands []rueidis.Completed) []rueidis.RedisResult {
	c := p.owner
	if c.single && ctx.Value(LimitedKey{}) != nil {
		if !p.acquirePermit(ctx, len(commands)) {
			if err := callerOf(ctx).Err(); err != nil {
				return FailAll(&dial.Error{Cause: err}, len(commands))
			}
			if outlastingOf(ctx) != nil { // its deadline is only for an exclusive connection
				ctx = context.WithoutCancel(ctx)
			}
			return c.DoMulti(ctx, p.forSharing(commands)...)
		}
		defer func() { <-p.permits }()
	}
	p.enter()
	defer p.leave()
	for {
		results := Send(c.withPurpose(ctx, useExclusive), c.Client, commands...)
		switch {
		case !unconnected(results):
			return results
		case c.isClosed():
			return FailAll(rueidis.ErrClosing, len(commands))
		}
		err := p.await(callerOf(ctx))
		endedByClose := c.isClosed() && ctx.Err() == nil // the next attempt returns ErrClosing
		if err != nil && !endedByClose {
			return FailAll(err, len(commands))
		}
	}
}

// acquirePermit waits until a pipeline of n commands may take an exclusive connection. If the pipeline could use a
// shared connection instead, acquirePermit gives up after a quarter of the time until its caller's deadline.
func (p *pool) acquirePermit(ctx context.Context, n int) bool {
	select {
	case p.permits <- struct{}{}:
		return true
	default:
	}
	var share <-chan time.Time
	if deadline, ok := callersDeadline(ctx); ok && p.owner.mayShare(n) {
		share = time.After(time.Until(deadline) / 4)
	}
	select {
	case p.permits <- struct{}{}:
		return true
	case <-share:
	case <-callerOf(ctx).Done():
	}
	return false
}

// forSharing returns the commands without the flag that asks for an exclusive connection.
func (p *pool) forSharing(commands []rueidis.Completed) []rueidis.Completed {
	return lists.Map(commands, func(command rueidis.Completed) rueidis.Completed {
		if command.IsBlock() {
			return Rebuild(p.owner.B(), command.Commands(), NoFlags)
		}
		return command
	})
}

// await waits until a background dial has ended, and starts one if necessary. A dial whose caller has left serves the
// next caller, so callers with short deadlines do not pile up dials.
func (p *pool) await(ctx context.Context) error {
	turn := make(chan error, 1)
	p.mu.Lock()
	p.waiting = append(p.waiting, turn)
	if p.dials < len(p.waiting) {
		p.dials++
		go p.dial()
	}
	p.mu.Unlock()
	select {
	case err := <-turn:
		return err
	case <-ctx.Done():
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.waiting, turn); i >= 0 {
		p.waiting = slices.Delete(p.waiting, i, i+1)
	}
	return &dial.Error{Cause: ctx.Err()}
}

// dial puts a connection into rueidis's pool, and wakes the caller that has waited longest.
// It sends a PING instead of calling Dedicate, because releasing a dedicated connection can send UNSUBSCRIBE, and
// rueidis panics if Redis answers that with BUSY.
func (p *pool) dial() {
	c := p.owner
	ctx, cancel := context.WithTimeout(context.Background(), 3*p.dialTimeout) // for dial, handshake and PING
	defer cancel()
	var err error
	if c.pipelining {
		err = c.Client.Do(c.withPurpose(ctx, growPool), c.B().Arbitrary("PING").Blocking()).NonRedisError()
	} else { // without pipelining, commands use a second pool of rueidis, which trim does not reach
		err = c.Client.Do(c.withPurpose(ctx, openUnpooled), c.B().Ping().Build()).NonRedisError()
	}
	if isUnconnected(err) { // another caller's refused dial: rueidis keeps only the latest error of all dials
		err = nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dials--
	if len(p.waiting) > 0 {
		p.waiting[0] <- err
		p.waiting = p.waiting[1:]
	}
}

// dedicate takes a connection for the caller, who passes no context and so waits for the dial.
func (p *pool) dedicate() (rueidis.DedicatedClient, func()) {
	p.enter()
	redis, release := p.take()
	return UntilReleased(redis, release, p.leave)
}

// UntilReleased wraps the results of Dedicate. It calls leave once, when the connection is released or closed.
func UntilReleased(redis rueidis.DedicatedClient, release, leave func()) (rueidis.DedicatedClient, func()) {
	d := &dedicated{redis, sync.OnceFunc(leave)}
	return d, func() {
		release()
		d.leave()
	}
}

// take removes a connection from rueidis's pool, which dials one if it is empty.
func (p *pool) take() (_ rueidis.DedicatedClient, release func()) {
	p.dedicating.Add(1)
	defer p.dedicating.Add(-1)
	return p.owner.Client.Dedicate()
}

// dedicated wraps a dedicated connection, so that Close, like the release function, stops counting it as busy.
type dedicated struct {
	rueidis.DedicatedClient
	leave func()
}

func (d *dedicated) Close() {
	d.DedicatedClient.Close()
	d.leave()
}

// opened counts a new connection.
func (p *pool) opened() {
	p.open.Add(1)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.scheduleTrim()
}

func (p *pool) closed() { p.open.Add(-1) }

// scheduleTrim starts the timer if there may be something to close. The caller holds mu.
func (p *pool) scheduleTrim() {
	if p.timer == nil && p.open.Load() > p.base && !p.owner.isClosed() {
		p.timer = time.AfterFunc(trimInterval, p.trim)
	}
}

// trim closes idle connections, down to the peak demand of the last interval, but not below base.
func (p *pool) trim() {
	var closing sync.WaitGroup
	peak := p.peak.Swap(p.busy.Load())
	surplus := p.open.Load() - max(p.base, peak)
	for range surplus {
		idle, _ := p.take()
		closing.Go(idle.Close)
	}
	closing.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timer = nil
	p.scheduleTrim()
}

// close stops the timer, and reports whether dials are running.
func (p *pool) close() (dialing bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer != nil {
		p.timer.Stop()
	}
	return p.dials > 0
}
