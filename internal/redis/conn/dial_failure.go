package conn

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
)

// recordFailure records a failed dial. After a refusal all dials back off, because they would get the same result.
func (p *Pinned) recordFailure(dialErr error, refused bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dialErr == nil {
		p.failingSince = time.Now()
	}
	p.dialErr = dialErr
	if refused {
		p.backoff.Max = maxDialBackoff
		if isRefusal(dialErr) {
			p.backoff.Max = maxRefusedBackoff
		}
		p.retryAt = time.Now().Add(background.Jitter(p.backoff.Next()))
	}
}

// backoffError returns the last refusal while dials are backing off.
func (p *Pinned) backoffError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Now().Before(p.retryAt) {
		return p.dialErr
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
	return p.dialErr
}

// FailingSince returns when dials began to fail. It is meaningful only while DialFailure is not nil.
func (p *Pinned) FailingSince() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failingSince
}

// Check sends a PING, and clears the dial failure on success. If the server has refused a connection, Check dials a new one instead,
// because the existing connections prove nothing.
func (p *Pinned) Check(ctx context.Context) error {
	before := p.DialFailure()
	if isRefusal(before) {
		c, err := p.dial(ctx, p.current.Load())
		if c != nil {
			_ = c.Close()
		}
		return err
	}
	err := p.client.Do(ctx, p.client.B().Ping().Build()).NonRedisError()
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil && p.dialErr == before { //nolint:errorlint // that very error
		p.dialErr = nil
	}
	return err
}

// Reach is Check for connections without other users. The end of ctx closes them, so Reach does not wait for a silent server.
func (p *Pinned) Reach(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { p.current.Load().abort() })
	defer stop()
	return p.Check(ctx)
}
