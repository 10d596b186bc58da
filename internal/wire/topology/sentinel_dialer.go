package topology

import (
	"context"
	"crypto/tls"
	"net"
	"sync"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/wire/conn"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
)

// A sentinelDialer keeps rueidis's Sentinel client from reaching any primary but the current one. That client finds the
// primary by itself, and has two weaknesses:
//
//   - It may learn of a failover late, and until then dials the old address without checking the role. A restarted
//     primary may be back there, with old data. So dials for a former primary go to the current one.
//   - It trusts every sentinel that it has ever heard of, whose address may now belong to another deployment. So dials
//     for any other server fail, and the client asks its next sentinel.
type sentinelDialer struct {
	doubt func() // refreshes the topology after a dial for an unknown primary, which may be a new one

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
			_ = c.Conn.Close() // rueidis later calls c.Close, which removes c from open
		}
	}
}

// wrap returns an option that dials through s.
func (s *sentinelDialer) wrap(option rueidis.ClientOption) rueidis.ClientOption {
	base := option
	toSentinel := &tls.Config{ServerName: "a sentinel"} // marks the dials to sentinels; no host has this name
	option.DialFn, option.Sentinel.TLSConfig = nil, toSentinel
	option.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, secure *tls.Config) (net.Conn, error) {
		if secure != nil && secure.ServerName == toSentinel.ServerName {
			return dialFor(ctx, base, address, dialer, base.Sentinel.TLSConfig)
		}
		s.mu.Lock()
		primary, known := s.primary, address == s.primary || s.former[address]
		s.mu.Unlock()
		if !known {
			s.doubt()
			return nil, &dial.Error{Cause: conn.ErrWrongServer}
		}
		address = primary
		raw, err := dialFor(ctx, base, address, dialer, secure)
		if err != nil {
			return nil, err
		}
		if plain, ok := raw.(*net.TCPConn); ok && base.DisableTCPNoDelay {
			_ = plain.SetNoDelay(false) // rueidis would not recognize the wrapped connection as TCP
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.former[address] {
			_ = raw.Close()
			return nil, &dial.Error{Cause: conn.ErrWrongServer}
		}
		c := &sentinelConn{raw, address, s}
		lists.Put(&s.open, c, true)
		return c, nil
	}
	return option
}
