package conn

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
)

const (
	minDialBackoff = 10 * time.Millisecond
	maxDialBackoff = 200 * time.Millisecond

	// maxRefusedBackoff applies after a refusal that needs an operator, such as a wrong password or too many clients.
	maxRefusedBackoff = time.Second

	// minReplicaGrace lets reads outlast a slightly late DNS change, even with a short Options.Timeout.
	minReplicaGrace = time.Second
)

// A dialFailure says why the dials of a Pinned fail, and when the next may start. Pinned.mu guards it.
type dialFailure struct {
	err     error              // the error of the last dial, or nil
	since   time.Time          // when err stopped being nil
	backoff background.Backoff // counts consecutive refusals
	retryAt time.Time          // no dial starts before this time

	replicaSince time.Time // when the first of the failed dials reached a replica; zero if none has
}

// record records a failed dial. refused means that the server has answered and rejected the connection, or is the wrong
// server. All dials then back off, because they would get the same result.
func (f *dialFailure) record(err error, refused bool) {
	if f.err == nil {
		f.since = time.Now()
	}
	f.err = err
	if !refused {
		return
	}
	f.backoff.Min, f.backoff.Max = minDialBackoff, maxDialBackoff
	if dial.IsRefusal(err) {
		f.backoff.Max = maxRefusedBackoff
	}
	f.retryAt = time.Now().Add(background.Jitter(f.backoff.Next()))
}

// noteReplica records that the last dial has reached a replica. After grace, it adds ErrStillReplica to the error.
func (f *dialFailure) noteReplica(grace time.Duration) {
	if f.replicaSince.IsZero() {
		f.replicaSince = time.Now()
	}
	if time.Since(f.replicaSince) >= grace {
		f.err = fmt.Errorf("%w: %w", f.err, ErrStillReplica)
	}
}

func (f *dialFailure) clearError() {
	f.err = nil
	f.replicaSince = time.Time{}
}

func (f *dialFailure) endBackoff() {
	f.retryAt = time.Time{}
	f.backoff.Reset()
}

func (p *Pinned) recordFailure(err error, refused bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failure.record(err, refused)
	if errors.Is(err, ErrNotPrimary) && !p.options.Fixed {
		p.failure.noteReplica(max(p.options.Timeout, minReplicaGrace))
	}
}

// backoffError returns the last refusal while dials are backing off.
func (p *Pinned) backoffError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Now().Before(p.failure.retryAt) {
		return p.failure.err
	}
	return nil
}

// DialFailure returns the error of the last dial, or nil.
func (p *Pinned) DialFailure() error {
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failure.err
}

// FailingSince returns when dials began to fail. It is meaningful only while DialFailure is not nil.
func (p *Pinned) FailingSince() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failure.since
}

// Check tests whether the server is reachable, with a PING, and clears the dial failure on success. If the last dial
// was refused, for example for a wrong password, Check dials instead. A PING on an older connection would not show that
// new ones work.
func (p *Pinned) Check(ctx context.Context) error {
	before := p.DialFailure()
	if dial.IsRefusal(before) {
		c, err := p.dial(ctx, p.current.Load())
		if c != nil {
			_ = c.Close()
		}
		return err
	}
	err := p.client.Do(ctx, p.client.B().Ping().Build()).NonRedisError()
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil && p.failure.err == before { //nolint:errorlint // that very error
		p.failure.clearError()
	}
	return err
}

// Reach is Check for a Pinned that nothing else uses yet. The end of ctx closes its connections, so Reach does not wait
// for an unresponsive server.
func (p *Pinned) Reach(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { p.current.Load().abort() })
	defer stop()
	return p.Check(ctx)
}
