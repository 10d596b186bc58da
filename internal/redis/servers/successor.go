package servers

import (
	"context"
	"crypto/tls"
	"net"
	"sync"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
)

// A successor leads connections to a former primary to the one that sentinels name now. It is for rueidis, which finds the primary by itself and may learn of a
// failover late. Until then rueidis connects to the address that it knows, and does not ask who is there. A primary that was killed may be back, with old data.
type successor struct {
	mu      sync.Mutex
	primary string
	former  map[string]bool // the addresses of primaries before
	open    map[*led]bool
}

// led is a connection to an address.
type led struct {
	net.Conn
	address string
	by      *successor
}

func (c *led) Close() error {
	c.by.mu.Lock()
	delete(c.by.open, c)
	c.by.mu.Unlock()
	return c.Conn.Close()
}

// named notes which address sentinels name. It ends the connections to the one before, which may live on without knowing.
func (s *successor) named(primary string) {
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

// leading returns an option whose connections are led.
func (s *successor) leading(option rueidis.ClientOption) rueidis.ClientOption {
	way := option
	option.DialFn = nil
	option.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, secure *tls.Config) (net.Conn, error) {
		s.mu.Lock()
		if s.former[address] {
			address = s.primary
		}
		s.mu.Unlock()
		to := way
		to.InitAddress, to.Dialer, to.TLSConfig = []string{address}, *dialer, secure
		raw, err := conn.Dial(ctx, to)
		if err != nil {
			return nil, err
		}
		if plain, ok := raw.(*net.TCPConn); ok && way.DisableTCPNoDelay {
			_ = plain.SetNoDelay(false) // rueidis does it only with a connection whose type it knows
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.former[address] {
			_ = raw.Close()
			return nil, &conn.DialError{Cause: conn.ErrWrongServer}
		}
		c := &led{raw, address, s}
		lists.Put(&s.open, c, true)
		return c, nil
	}
	return option
}
