package topology

import (
	"context"
	"crypto/tls"
	"net"
	"sync"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
)

// A sentinelDialer sends dials for a former primary to the current one. rueidis finds the primary by itself, and may learn of a failover late.
// Until then it dials the old address without checking the role. A primary that was killed may be back there, with old data.
type sentinelDialer struct {
	mu      sync.Mutex
	primary string
	former  map[string]bool // the addresses of earlier primaries
	open    map[*sentinelConn]bool
}

type sentinelConn struct {
	net.Conn
	address string
	dialer  *sentinelDialer
}

func (c *sentinelConn) Close() error {
	c.dialer.mu.Lock()
	delete(c.dialer.open, c)
	c.dialer.mu.Unlock()
	return c.Conn.Close()
}

// setPrimary closes the connections to the previous primary, which may not know that it was replaced.
func (s *sentinelDialer) setPrimary(primary string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.primary == primary {
		return
	}
	if s.primary != "" {
		lists.Put(&s.former, s.primary, true)
	}
	s.primary = primary
	delete(s.former, primary)
	for c := range s.open {
		if s.former[c.address] {
			_ = c.Conn.Close() // rueidis closes it again
		}
	}
}

// wrap returns an option that dials through s.
func (s *sentinelDialer) wrap(option rueidis.ClientOption) rueidis.ClientOption {
	base := option
	option.DialFn = nil
	option.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, secure *tls.Config) (net.Conn, error) {
		s.mu.Lock()
		if s.former[address] {
			address = s.primary
		}
		s.mu.Unlock()
		to := base
		to.InitAddress, to.Dialer, to.TLSConfig = []string{address}, *dialer, secure
		raw, err := conn.Dial(ctx, to)
		if err != nil {
			return nil, err
		}
		if plain, ok := raw.(*net.TCPConn); ok && base.DisableTCPNoDelay {
			_ = plain.SetNoDelay(false) // rueidis does it only with a connection whose type it knows
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.former[address] {
			_ = raw.Close()
			return nil, &conn.DialError{Cause: conn.ErrWrongServer}
		}
		c := &sentinelConn{raw, address, s}
		lists.Put(&s.open, c, true)
		return c, nil
	}
	return option
}
