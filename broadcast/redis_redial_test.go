package broadcast_test

import (
	"context"
	"crypto/tls"
	"net"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestHeartbeatsShareAFailedDial(t *testing.T) {
	t.Parallel()
	for name, newTransport := range redisTransports {
		t.Run(name, func(t *testing.T) {
			server := redistest.Start(t, redistest.Config{})
			var down atomic.Bool
			var refused atomic.Int64
			option := server.ClientOption()
			option.Dialer.Timeout = patience // by default, the constructor does not wait for a slow attempt
			option.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
				if down.Load() {
					refused.Add(1)
					return nil, syscall.ECONNREFUSED
				}
				return dialer.DialContext(ctx, "tcp", address)
			}
			transport, err := newTransport(broadcast.RedisOptions{Client: option})
			testutil.Check(t, err)
			defer transport.Close(context.Background())
			heartbeat := func(topic string) error {
				return transport.Send(t.Context(), broadcast.Frame{Topic: topic, Data: []byte("beat"), Control: true})
			}
			outage := func() {
				began := time.Now()
				refused.Store(0)
				down.Store(true)
				defer down.Store(false)
				server.Do(t, "CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")
				for topic := range 300 {
					if heartbeat(strconv.Itoa(topic)) == nil {
						t.Fatal("a heartbeat succeeded during the outage")
					}
				}
				// The limit is a rate, so it holds on a slow machine too.
				if limit := 2 * (1 + time.Since(began).Milliseconds()/200); refused.Load() > limit {
					t.Errorf("300 heartbeats made %d dials, want at most %d", refused.Load(), limit)
				}
			}

			outage()
			// A message dials at once, and its connection ends the heartbeats' pause.
			testutil.Check(t, transport.Send(t.Context(), broadcast.Frame{Topic: "topic", Data: []byte("message")}))
			testutil.Check(t, heartbeat("topic"))

			outage()
			testutil.Eventually(t, "a heartbeat to dial again", func() bool { return heartbeat("topic") == nil })
		})
	}
}
