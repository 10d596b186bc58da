package broadcast_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A pickyConn makes Redis refuse each AUTH after SUBSCRIBE, as Valkey does with a blocking auth module.
type pickyConn struct {
	net.Conn
	subscribed atomic.Bool
}

func (c *pickyConn) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte("SUBSCRIBE")) {
		c.subscribed.Store(true)
	}
	if c.subscribed.Load() {
		b = bytes.ReplaceAll(b, []byte("\r\nsecond\r\n"), []byte("\r\nspoilt\r\n"))
	}
	return c.Conn.Write(b)
}

func TestRefusalOnASubscribedConnectionDiscardsNoToken(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Users: []string{"app on >first >second ~* &* +@all"}})
	option := server.ClientOption()
	option.DialCtxFn = func(ctx context.Context, address string, d *net.Dialer, _ *tls.Config) (net.Conn, error) {
		conn, err := d.DialContext(ctx, "tcp", address)
		return &pickyConn{Conn: conn}, err
	}
	var subscribed atomic.Bool
	var renewals atomic.Int64
	option.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
		if !subscribed.Load() {
			return rueidis.AuthCredentials{Username: "app", Password: "first", RefreshAfter: time.Now()}, nil
		}
		renewals.Add(1)
		return rueidis.AuthCredentials{Username: "app", Password: "second", RefreshAfter: time.Now().Add(time.Hour)}, nil
	}
	logs := new(harness.Logs)
	transport := must1[broadcast.Transport](t)(broadcast.NewRedisPubSub(broadcast.RedisOptions{Client: option}))
	bus, r := newBus(t, broadcast.Options{Transport: transport, Logger: logs.Logger()}), broadcasttest.NewRecorder(nil)
	subscribe(t, bus, r.Handler(), broadcast.ReceiveOwn())
	subscribed.Store(true)
	eventually(t, "the refusal is logged", func() bool { return strings.Contains(logs.String(), "refuses new credentials") })

	server.Do(t, "CLIENT", "KILL", "USER", "app", "TYPE", "normal") // the publisher needs a new connection
	publish(t, bus, "one")
	r.AwaitPayload(t, patience, "one")
	if n := renewals.Load(); n != 1 {
		t.Errorf("the token service was asked %d times, want once", n)
	}
}
