package forward_test

import (
	"errors"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/forward"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// A pipeListener accepts the connections that are sent to it.
type pipeListener chan net.Conn

func (l pipeListener) Addr() net.Addr { return nil }
func (l pipeListener) Close() error   { close(l); return nil }

func (l pipeListener) Accept() (net.Conn, error) {
	if conn, ok := <-l; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

// connect joins a client to a server in memory.
func connect(t *testing.T) (f *forward.Forwarder, client, server net.Conn) {
	client, accepted := net.Pipe()
	dialed, server := net.Pipe()
	listener := make(pipeListener)
	f, err := forward.Options{Listener: listener, Dial: func(string) (net.Conn, error) { return dialed, nil }}.New("server")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	listener <- accepted
	return f, client, server
}

func send(t *testing.T, to net.Conn, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if _, err := io.WriteString(to, text); err != nil {
			t.Fatal(err)
		}
	}
}

// expect reads a text, and returns how long that took.
func expect(t *testing.T, from net.Conn, want string) time.Duration {
	t.Helper()
	began, got := time.Now(), make([]byte, len(want))
	if _, err := io.ReadFull(from, got); err != nil || string(got) != want {
		t.Fatalf("got %q, %v; want %q", got, err, want)
	}
	return time.Since(began)
}

func TestFaultsDelayOneDirection(t *testing.T) {
	const second = time.Second
	text := strings.Repeat("0123456789", 10) // it is sent twice
	for name, test := range map[string]struct {
		fault       forward.Fault
		least, most time.Duration
	}{
		"latencies overlap": {forward.Fault{Latency: second}, second, second},
		"jitter":            {forward.Fault{Latency: 3 * second, Jitter: second}, 2 * second, 4 * second},
		"rate":              {forward.Fault{Rate: 50}, 4 * second, 4 * second},
		"slices":            {forward.Fault{Slice: 10, SlicePause: second}, 19 * second, 199 * second},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				f, client, server := connect(t)
				f.Impair(test.fault, forward.Replies)
				send(t, client, text)
				if took := expect(t, server, text); took != 0 {
					t.Errorf("the request takes %v", took)
				}
				send(t, server, text, text)
				if took := expect(t, client, text+text); took < test.least || took > test.most {
					t.Errorf("the replies take %v, want %v to %v", took, test.least, test.most)
				}
			})
		})
	}
}

func TestHealingPassesOnWhatWasDelayed(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f, client, server := connect(t)
		heal := f.Impair(forward.Fault{Latency: time.Hour}, forward.Requests)
		send(t, client, "a", "b")
		synctest.Wait()
		heal()
		send(t, client, "c")
		if took := expect(t, server, "abc"); took != 0 {
			t.Errorf("the requests take %v", took)
		}
	})
}

func TestDelayedRequestOutlivesItsClient(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f, client, server := connect(t)
		f.Impair(forward.Fault{Latency: time.Minute}, forward.Requests)
		f.Impair(forward.Fault{Latency: time.Second}, forward.Replies)
		send(t, client, "write")
		client.Close()
		send(t, server, "push")
		if took := expect(t, server, "write"); took != time.Minute {
			t.Errorf("the request takes %v", took)
		}
	})
}

func TestBlackHoleEndsTheStream(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f, client, server := connect(t)
		heal := f.Impair(forward.Fault{BlackHole: true}, forward.Replies)
		send(t, server, "lost")
		send(t, client, "request")
		expect(t, server, "request")
		began := time.Now()
		time.AfterFunc(time.Hour, heal)
		if got, err := io.ReadAll(client); len(got) > 0 || err != nil || time.Since(began) != time.Hour {
			t.Errorf("the client reads %q, %v after %v", got, err, time.Since(began))
		}
	})
}

func TestResetIsNoOrderlyClose(t *testing.T) {
	dialed, server := net.Pipe()
	f, err := forward.Options{Dial: func(string) (net.Conn, error) { return dialed, nil }}.New("server")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	f.Impair(forward.Fault{Reset: true}, forward.Replies)
	client, err := net.Dial("tcp", f.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	send(t, server, "lost")
	if n, err := client.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the client reads %d bytes, %v", n, err)
	}
}
