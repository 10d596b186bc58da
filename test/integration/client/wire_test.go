package client_test

import (
	"bufio"
	"fmt"
	"math"
	"net"
	"strings"
	"testing"
	"time"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/wire/resp"
)

// wire is a connection to a server without a client library in between: what the server sends, in the order in which it sends it.
type wire struct {
	conn net.Conn
	from *bufio.Reader
}

// push is an out-of-band message of RESP3.
type push []any

func dialWire(t testing.TB, server *redistest.Server) *wire {
	t.Helper()
	conn, err := net.Dial("tcp", server.Addr())
	Check(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return &wire{conn: conn, from: bufio.NewReader(conn)}
}

// dialLink returns a connection in RESP3 that tracks the prefixes by broadcast.
func dialLink(t testing.TB, server *redistest.Server, prefixes ...string) *wire {
	t.Helper()
	w := dialWire(t, server)
	w.send(t, "HELLO", "3")
	w.receive(t)
	tracking := []string{"CLIENT", "TRACKING", "ON", "BCAST"}
	for _, p := range prefixes {
		tracking = append(tracking, "PREFIX", p)
	}
	w.send(t, tracking...)
	if reply := w.receive(t); reply != "OK" {
		t.Fatalf("CLIENT TRACKING: %v", reply)
	}
	return w
}

func (w *wire) send(t testing.TB, args ...string) {
	t.Helper()
	_, err := w.conn.Write(resp.AppendCommand(nil, args...))
	Check(t, err)
}

// receive returns the next message: a string, a list, a push, or nil.
func (w *wire) receive(t testing.TB) any {
	t.Helper()
	Check(t, w.conn.SetDeadline(time.Now().Add(Patience)))
	message, err := w.read()
	Check(t, err)
	return message
}

// invalidated returns the keys of the next message, which must be a push; none for a null push.
func (w *wire) invalidated(t testing.TB) []string {
	t.Helper()
	message := w.receive(t)
	p, ok := message.(push)
	if !ok || len(p) != 2 || p[0] != "invalidate" {
		t.Fatalf("want a push, got %v", message)
	}
	return keysOf(p)
}

func keysOf(p push) []string {
	list, _ := p[1].([]any)
	keys := make([]string, len(list))
	for i, key := range list {
		keys[i] = key.(string)
	}
	return keys
}

// settles sends a command and fails if anything comes before its reply.
func (w *wire) settles(t testing.TB) {
	t.Helper()
	w.send(t, "PING")
	if reply := w.receive(t); reply != "PONG" {
		t.Fatalf("the server sent %v", reply)
	}
}

func (w *wire) read() (any, error) {
	value, err := resp.Read(w.from, math.MaxInt32)
	return plain(value), err
}

func plain(value resp.Value) any {
	list := make([]any, len(value.Elements))
	for i, element := range value.Elements {
		list[i] = plain(element)
	}
	switch value.Kind {
	case '_':
		return nil
	case '>':
		return push(list)
	case '*', '%', '~':
		return list
	}
	return value.Text
}

// monitor is what the server has carried out, in order.
type monitor struct{ wire *wire }

func startMonitor(t testing.TB, server *redistest.Server) *monitor {
	t.Helper()
	m := &monitor{wire: dialWire(t, server)}
	m.wire.send(t, "MONITOR")
	if reply := m.wire.receive(t); reply != "OK" {
		t.Fatalf("MONITOR: %v", reply)
	}
	return m
}

// sets returns, for each of the first n values that SET gave the key, the number of its SET.
func (m *monitor) sets(t testing.TB, key string, n int) map[string]int {
	t.Helper()
	start := fmt.Sprintf(`] "SET" %q "`, key)
	order := make(map[string]int, n)
	for len(order) < n {
		line, _ := m.wire.receive(t).(string)
		if _, rest, ok := strings.Cut(line, start); ok {
			value, _, _ := strings.Cut(rest, `"`)
			order[value] = len(order)
		}
	}
	return order
}
