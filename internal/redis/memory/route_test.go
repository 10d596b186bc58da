package memory_test

import (
	"bufio"
	"errors"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/internal/wire/resp"
)

// A rawClient speaks RESP itself, so that a test sees when each message arrives.
type rawClient struct {
	net.Conn
	from *bufio.Reader
}

func dial(t *testing.T, route *memory.Route) rawClient {
	t.Helper()
	conn, err := route.Dial()
	testutil.Check(t, err)
	return rawClient{conn, bufio.NewReader(conn)}
}

func (c rawClient) send(command string) {
	_, _ = c.Write(resp.AppendCommand(nil, strings.Fields(command)...))
}

// expect waits a second at most for the next message. It must be of this kind, and arrive after exactly this time.
func (c rawClient) expect(t *testing.T, kind byte, after time.Duration) {
	t.Helper()
	began := time.Now()
	testutil.Check(t, c.SetDeadline(began.Add(time.Second)))
	if got, err := resp.Read(c.from, 1000); got.Kind != kind || time.Since(began) != after {
		t.Fatalf("got %q, %v after %v; want %q after %v", got.Kind, err, time.Since(began), kind, after)
	}
}

func (c rawClient) expectError(t *testing.T, want error) {
	t.Helper()
	testutil.Check(t, c.SetDeadline(time.Now().Add(time.Second)))
	if _, err := c.from.Peek(1); !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

const startTracking = "CLIENT TRACKING ON BCAST"

func TestRoute(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	type fixture struct {
		server     *memory.Server
		route      *memory.Route
		data, link rawClient
	}
	for name, test := range map[string]func(*testing.T, fixture){
		"latency applies in both directions": func(t *testing.T, f fixture) {
			f.route.SetLatency(3 * ms)
			f.data.send("PING")
			f.data.expect(t, '+', 6*ms)
		},
		"an instant server ignores the latency, also in transit": func(t *testing.T, f fixture) {
			f.route.SetLatency(3 * ms)
			f.data.send("PING")
			synctest.Wait()
			f.server.SetInstant(true)
			f.data.expect(t, '+', 0)
			later := dial(t, f.route)
			later.send("PING")
			later.expect(t, '+', 0)
			f.server.SetInstant(false)
			later.send("PING")
			later.expect(t, '+', 6*ms)
		},
		"a delayed link keeps its order": func(t *testing.T, f fixture) {
			f.route.DelayLinks(50 * ms)
			f.data.send("SET k v")
			f.data.expect(t, '+', 0)
			f.route.DelayLinks(0)
			f.link.send("PING")
			f.link.expect(t, '>', 50*ms)
			f.link.expect(t, '+', 0)
		},
		"a push overtakes a delayed reply": func(t *testing.T, f fixture) {
			f.route.DelayReplies(30 * ms)
			f.data.send("SET k v")
			f.link.expect(t, '>', 0)
			f.data.expect(t, '+', 30*ms)
		},
		"a frozen connection delivers its commands after it was closed": func(t *testing.T, f fixture) {
			f.route.Freeze(memory.Data)
			f.data.send("SET k v")
			f.data.expectError(t, os.ErrDeadlineExceeded)
			testutil.Check(t, f.data.Close())
			f.link.send("GET k")
			f.link.expect(t, '_', 0)
			f.route.Freeze(memory.None)
			f.link.expect(t, '>', 0)
			synctest.Wait()
			if value, err := f.server.Do("GET", "k"); value != "v" || f.route.Open() != 1 {
				t.Errorf("Redis holds %v, %v, and has %d connections", value, err, f.route.Open())
			}
		},
		"a cut loses the commands in transit": func(t *testing.T, f fixture) {
			f.route.SetLatency(ms)
			f.data.send("SET k v")
			f.route.Cut(memory.Data)
			f.data.expectError(t, syscall.ECONNRESET)
			f.link.expectError(t, os.ErrDeadlineExceeded)
		},
		"refusals leave existing connections alone": func(t *testing.T, f fixture) {
			f.route.Refuse(memory.Links)
			second := dial(t, f.route)
			second.send(startTracking)
			second.expectError(t, syscall.ECONNRESET)
			f.route.Refuse(memory.All)
			if _, err := f.route.Dial(); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("Dial: %v", err)
			}
			f.link.send("PING")
			f.link.expect(t, '+', 0)
		},
		"replies pass while pushes are dropped": func(t *testing.T, f fixture) {
			f.route.DropPushes(true)
			f.link.send("SET k v")
			f.link.expect(t, '+', 0)
		},
		"an observer sees each command": func(t *testing.T, f fixture) {
			var seen []string
			f.route.Observe(func(command []string) { seen = command })
			f.data.send("GET k")
			f.data.expect(t, '_', 0)
			if !slices.Equal(seen, []string{"GET", "k"}) {
				t.Errorf("seen: %q", seen)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				server := memory.New()
				defer server.Close()
				route := server.NewRoute()
				f := fixture{server, route, dial(t, route), dial(t, route)}
				f.link.send("HELLO 3")
				f.link.expect(t, '%', 0)
				f.link.send(startTracking)
				f.link.expect(t, '+', 0)
				test(t, f)
			})
		})
	}
}
