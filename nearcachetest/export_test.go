package nearcachetest

import (
	"context"
	"crypto/tls"
	"net"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
)

// DialMemory is Dial for the in-memory Redis, so that tests of faults run in virtual time.
func (f *Faults) DialMemory(server *memory.Server) func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
	return func(_ context.Context, address string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
		return f.connect(address, nil, server.Dial)
	}
}
