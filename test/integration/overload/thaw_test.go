package overload_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// A thawedConn has been closed by its peer, but a process that was frozen notices that only when it writes.
type thawedConn struct {
	net.Conn
	thaws  *atomic.Int64
	opened int64
}

func (c thawedConn) Write(data []byte) (int, error) {
	if c.thaws.Load() > c.opened {
		_ = c.Close()
		return 0, &net.OpError{Op: "write", Err: syscall.EPIPE}
	}
	return c.Conn.Write(data)
}

func TestDeletionSurvivesConnectionsThatWereClosedWhileIdle(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var thaws atomic.Int64
		server := StartMemory(t)
		options := OptionsFor(server)
		dial := options.Redis.DialCtxFn
		options.Redis.DialCtxFn = func(ctx context.Context, address string, d *net.Dialer, c *tls.Config) (net.Conn, error) {
			conn, err := dial(ctx, address, d, c)
			return thawedConn{conn, &thaws, thaws.Load()}, err
		}
		client, ctx, load := Open(t, options), context.Background(), new(source).load
		plain := NewCache(t, client, nearcache.Config[string]{Name: "plain", Prefix: Prefix + "p:", Load: load})
		marked := NewCache(t, client, nearcache.Config[string]{
			Name: "marked", Prefix: Prefix + "m:", Load: load, FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
		})
		tagged := NewTagged(t, client, nearcache.Config[string]{Name: "tagged", Prefix: Prefix + "t:", Load: load})
		for name, call := range map[string]func() error{
			"Delete":           func() error { return plain.Delete(ctx, "k") },
			"DeleteMany":       func() error { return plain.DeleteMany(ctx, Numbered("", 2000)) },
			"tombstones":       func() error { return marked.Delete(ctx, "k") },
			"InvalidatePrefix": func() error { return client.InvalidatePrefix(ctx, Prefix+"m:") },
			"tagged item":      func() error { return tagged.Delete(ctx, "7/k") },
			"tag":              func() error { return tagged.InvalidateAll(ctx) },
		} {
			Check(t, errorOf(plain.GetMany(ctx, Numbered(name, 20)))) // opens connections of each kind
			Check(t, call())
			thaws.Add(1)
			if err := call(); err != nil {
				t.Errorf("%s: %.200v", name, err)
			}
			time.Sleep(5 * time.Second)
		}
	})
}

func TestNodeWarnsWhenPushesForFrozenNodesDisplaceData(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Settings: []string{"maxmemory 16mb", "maxmemory-policy allkeys-lru"}})
	frozen, err := net.Dial("tcp", server.Addr())
	Check(t, err)
	defer frozen.Close()
	Check(t, errorOf(io.WriteString(frozen, "CLIENT ID\r\nHELLO 3\r\nCLIENT TRACKING ON BCAST\r\n")))
	var id string
	Check(t, errorOf(fmt.Fscanf(frozen, ":%s", &id)))
	written := 0
	Eventually(t, "the buffer takes a third of the memory", func() bool {
		for range 20 {
			written++
			server.Do(t, "SET", fmt.Sprint(written, strings.Repeat("k", 10_000)), strings.Repeat("v", 30_000))
		}
		_, buffer, _ := strings.Cut(Text(t, server, "CLIENT", "LIST", "ID", id), " omem=")
		var bytes int
		Check(t, errorOf(fmt.Sscan(buffer, &bytes)))
		return bytes > 6<<20
	})
	Eventually(t, "INFO shows it", func() bool {
		return reply.Info(Text(t, server, "INFO", "memory")).Int("mem_clients_normal") > 5<<20
	})
	var logs Logs
	options := OptionsFor(server)
	options.Logger = logs.Logger()
	Open(t, options)
	Eventually(t, "the node warns", func() bool { return strings.Contains(logs.String(), "maxmemory-clients") })
}
