package broadcast_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"net"
	"sync/atomic"
	"testing"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/reloadtest"
)

// A renamingConn misspells HELLO and AUTH. Redis then repeats the password in its error, as some proxies do.
type renamingConn struct{ net.Conn }

func (c renamingConn) Write(data []byte) (int, error) {
	data = bytes.ReplaceAll(data, []byte("HELLO"), []byte("HALLO"))
	return c.Conn.Write(bytes.ReplaceAll(data, []byte("AUTH"), []byte("OATH")))
}

func TestReloaderNamesTheErrorOfRedis(t *testing.T) {
	t.Parallel()
	const password = "hunter2-of-the-bus"
	for name, newTransport := range redisTransports {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Config{})
			if name == "sharded" && !server.Version().AtLeast(7, 0) {
				t.Skip("sharded Pub/Sub needs Redis 7")
			}
			setUser := func(rules ...string) {
				server.Do(t, append([]string{"ACL", "SETUSER", "bus", "reset", "on", "+@all"}, rules...)...)
			}
			setUser(">"+password, "allkeys", "allchannels")
			var renames atomic.Bool
			option := server.ClientOption()
			option.Username, option.Password = "bus", password
			option.DialCtxFn = func(ctx context.Context, address string, d *net.Dialer, _ *tls.Config) (net.Conn, error) {
				conn, err := d.DialContext(ctx, "tcp", address)
				if err == nil && renames.Load() {
					conn = renamingConn{conn}
				}
				return conn, err
			}
			node := reloadtest.Start(t, must1[broadcast.Transport](t)(newTransport(broadcast.RedisOptions{Client: option})))

			setUser(">"+password, "resetchannels")
			if !server.Version().AtLeast(7, 0) { // Redis 6.2 keeps the subscriptions of a user who had allchannels
				server.Do(t, "CLIENT", "KILL", "USER", "bus")
			}
			node.AwaitCause("NOPERM", password)

			setUser(">changed", "allkeys", "allchannels")
			server.Do(t, "CLIENT", "KILL", "USER", "bus")
			node.AwaitCause("WRONGPASS", password)

			renames.Store(true)
			node.AwaitCause("unknown command", password)

			renames.Store(false)
			setUser(">"+password, "allkeys", "allchannels")
			node.AwaitHealth()
		})
	}
}
