package dial

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/usercode"
)

// Connect connects to the first address of an option, as rueidis would. It sends no command.
func Connect(ctx context.Context, option rueidis.ClientOption) (c net.Conn, err error) {
	address, dialer := option.InitAddress[0], option.Dialer
	dialer.KeepAlive = cmp.Or(dialer.KeepAlive, rueidis.DefaultTCPKeepAlive)
	switch {
	case option.DialCtxFn != nil:
		c, err = option.DialCtxFn(ctx, address, &dialer, option.TLSConfig)
	case option.DialFn != nil:
		c, err = option.DialFn(address, &dialer, option.TLSConfig)
	case option.TLSConfig != nil:
		c, err = dialTLS(ctx, &dialer, option.TLSConfig, address)
	default:
		c, err = dialer.DialContext(ctx, "tcp", address)
	}
	if err == nil && option.DisableTCPNoDelay {
		if plain, ok := belowTLS(c).(*net.TCPConn); ok {
			_ = plain.SetNoDelay(false) // rueidis does this only for connection types that it knows
		}
	}
	return c, err
}

// Wrap returns a copy of option whose connections come from dial. dial receives the original option, with the
// address, the dialer and the TLS configuration of the one connection, and can pass it to Connect.
func Wrap(
	option rueidis.ClientOption, dial func(ctx context.Context, to rueidis.ClientOption) (net.Conn, error),
) rueidis.ClientOption {
	wrapped := option
	wrapped.DialFn = nil
	wrapped.DialCtxFn = func(ctx context.Context, address string, d *net.Dialer, secure *tls.Config) (net.Conn, error) {
		to := option
		to.InitAddress, to.Dialer, to.TLSConfig = []string{address}, *d, secure
		return dial(ctx, to)
	}
	return wrapped
}

// WithTimeout returns the context for one dial. Its timeout error names Dialer.Timeout, so users know what to
// raise.
func WithTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	timeout = cmp.Or(timeout, rueidis.DefaultDialTimeout)
	cause := fmt.Errorf("no connection within %v (Dialer.Timeout): %w", timeout, context.DeadlineExceeded)
	return background.WithTimeoutCause(ctx, timeout, cause)
}

// Bound returns an option whose dials end with their context, and at the latest after Dialer.Timeout.
// That holds even if the user's code hangs or panics: a dial function, or a callback of the dialer or the TLS
// configuration. A connection that arrives late is closed.
func Bound(option rueidis.ClientOption) rueidis.ClientOption {
	return Wrap(option, dialBounded)
}

func dialBounded(ctx context.Context, to rueidis.ClientOption) (net.Conn, error) {
	type result struct {
		conn net.Conn
		err  error
	}
	lent := background.Lend(ctx)
	defer lent.End()
	ctx, cancel := WithTimeout(lent, to.Dialer.Timeout)
	defer cancel()
	dialed := usercode.Go(func() (r result) {
		r.conn, r.err = Connect(ctx, to)
		return r
	}, func(ending *usercode.Ending) result { return result{err: ending} })
	select {
	case r := <-dialed:
		return r.conn, r.err
	case <-ctx.Done():
	}
	go func() {
		late := <-dialed
		if late.err == nil {
			_ = late.conn.Close()
		}
	}()
	return nil, fmt.Errorf("dial %s: %w", to.InitAddress[0], background.Cause(ctx))
}
