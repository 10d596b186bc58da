package dropin_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"testing"
	"time"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A deadline that passes while the server is busy ends the command of its caller. Commands of others on the same connection are answered.
func TestRueidisDeadlineLeavesTheConnectionOpen(t *testing.T) {
	t.Parallel()
	single := redistest.Start(t, redistest.Config{})
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	for name, servers := range map[string][]*redistest.Server{"a server": {single}, "a cluster": cluster.Nodes()} {
		t.Run(name, func(t *testing.T) {
			options := OptionsFor(servers[0])
			OneConnection(&options)
			sent := make(chan struct{}, 1)
			options.Redis.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
				conn, err := dialer.DialContext(ctx, "tcp", address)
				return watched{conn, sent}, err
			}
			_, client := Wrapped(t, options)
			b := client.B()
			set := func(ctx context.Context) error {
				return client.Do(ctx, b.Set().Key("test:k").Value("v").Build()).Error()
			}
			Check(t, set(Bounded(t)))
			for how, read := range map[string]func(context.Context) error{
				"Do": func(ctx context.Context) error { return client.Do(ctx, b.Get().Key("test:k").Build()).Error() },
				"DoCache": func(ctx context.Context) error {
					return client.DoCache(ctx, b.Strlen().Key("test:k").Cache(), time.Hour).Error()
				},
				"DoMulti": func(ctx context.Context) error {
					return client.DoMulti(ctx, b.Get().Key("test:k").Build(), b.Strlen().Key("test:k").Build())[1].Error()
				},
			} {
				for _, server := range servers {
					Check(t, server.Pause())
				}
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
				ended, written := make(chan error, 1), make(chan error, 1)
				select {
				case <-sent: // of an earlier command
				default:
				}
				go func() { ended <- read(ctx) }()
				select {
				case <-sent: // the read is on its way, alone
				case <-ctx.Done():
				}
				go func() { written <- set(Bounded(t)) }()
				if err := Receive(t, "the read ends", ended); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("%s: %v", how, err)
				}
				for _, server := range servers {
					Check(t, server.Resume())
				}
				if err := Receive(t, "the write ends", written); err != nil {
					t.Errorf("%s: the write of somebody else: %v", how, err)
				}
				cancel()
			}
		})
	}
}

// watched is a connection that signals when it has sent a command with the key test:k.
type watched struct {
	net.Conn
	sent chan<- struct{}
}

func (c watched) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if bytes.Contains(b, []byte("test:k")) {
		select {
		case c.sent <- struct{}{}:
		default:
		}
	}
	return n, err
}
