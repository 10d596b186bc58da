package broadcast_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

const busPassword = "hunter2-of-the-bus"

// wantNoPassword prints a value with each verb, alone and as an unexported field, whose methods fmt cannot call.
func wantNoPassword(t *testing.T, what string, value any) {
	t.Helper()
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%d"} {
		if strings.Contains(fmt.Sprintf(verb+verb, value, struct{ field any }{value}), busPassword) {
			t.Errorf("%s shows the password with %s", what, verb)
		}
	}
}

type discardingReceiver struct{}

func (discardingReceiver) Frame([]byte)      {}
func (discardingReceiver) Gap(broadcast.Gap) {}

func TestRedisTransportsHideThePassword(t *testing.T) {
	t.Parallel()
	for name, newTransport := range redisTransports {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, server := t.Context(), redistest.Start(t, redistest.Config{})
			if name == "sharded" && !server.Version().AtLeast(7, 0) {
				t.Skip("sharded Pub/Sub needs Redis 7")
			}
			server.Do(t, "ACL", "SETUSER", "bus", "on", "+@all", ">"+busPassword, "allkeys", "allchannels")
			var renames atomic.Bool
			option := server.ClientOption()
			option.Username, option.Password = "bus", busPassword
			option.Dialer.Timeout = testutil.Patience
			option.DialCtxFn = func(ctx context.Context, address string, d *net.Dialer, _ *tls.Config) (net.Conn, error) {
				conn, err := d.DialContext(ctx, "tcp", address)
				if err == nil && renames.Load() {
					conn = renamingConn{conn}
				}
				return conn, err
			}
			transport := must1[broadcast.Transport](t)(newTransport(broadcast.RedisOptions{Client: option}))
			defer transport.Close(context.Background())
			wantNoPassword(t, "the transport", transport)
			must1[broadcast.Listener](t)(transport.Listen(ctx, "topic", discardingReceiver{}))

			renames.Store(true)
			server.Do(t, "CLIENT", "KILL", "USER", "bus")
			for what, call := range map[string]func() error{
				"Send": func() error { return transport.Send(ctx, broadcast.Frame{Topic: "topic"}) },
				"Listen": func() error {
					ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond) // Streams retries until ctx ends
					defer cancel()
					_, err := transport.Listen(ctx, "other", discardingReceiver{})
					return err
				},
				"the constructor": func() error {
					_, err := newTransport(broadcast.RedisOptions{Client: option})
					return err
				},
			} {
				testutil.Eventually(t, what+" returns the reply of Redis", func() bool {
					err := call()
					wantNoPassword(t, what, err)
					return err != nil && strings.Contains(err.Error(), "unknown command")
				})
			}
			wantNoPassword(t, "Fence", transport.(broadcast.Fencer).Fence(ctx, "topic"))
		})
	}
}

func TestRedisTransportsRefuseAPasswordInTheAddress(t *testing.T) {
	for name, newTransport := range redisTransports {
		for _, form := range []string{"redis://bus:%s@host:1", "bus:%s@host:1", "host:1,password=%s"} {
			var options broadcast.RedisOptions
			options.Client.InitAddress = []string{fmt.Sprintf(form, busPassword)}
			options.Client.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
				return nil, net.ErrClosed
			}
			_, err := newTransport(options)
			wantNoPassword(t, name, err)
			if err == nil || !strings.Contains(err.Error(), "write host:port") {
				t.Errorf("%s, %s: the error has no remedy: %v", name, form, err)
			}
		}
	}
}
