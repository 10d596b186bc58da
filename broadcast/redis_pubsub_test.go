package broadcast_test

import (
	"context"
	"crypto/tls"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// A stallableConn writes nothing while stall is locked.
type stallableConn struct {
	net.Conn
	stall *sync.RWMutex
}

func (c stallableConn) Write(b []byte) (int, error) {
	c.stall.RLock()
	defer c.stall.RUnlock()
	return c.Conn.Write(b)
}

// frameTexts is a Receiver.
type frameTexts chan string

func (f frameTexts) Frame(data []byte) { f <- string(data) }
func (f frameTexts) Gap(broadcast.Gap) {}

// rueidis writes a command even after its context has ended. A later frame must not overwrite its data.
func TestRedisPubSubKeepsTheDataOfAnInterruptedSend(t *testing.T) {
	var stall sync.RWMutex
	option := redistest.Start(t, redistest.Config{}).ClientOption()
	option.ConnWriteTimeout = time.Minute
	option.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
		socket, err := dialer.DialContext(ctx, "tcp", address)
		if err != nil {
			return nil, err
		}
		return stallableConn{socket, &stall}, nil
	}
	transport, err := broadcast.NewRedisPubSub(broadcast.RedisOptions{Client: option})
	testutil.Check(t, err)
	defer transport.Close(t.Context())
	frames := make(frameTexts, 20)
	_, err = transport.Listen(t.Context(), "topic", frames)
	testutil.Check(t, err)
	var data []byte
	send := func(text string, timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		data = append(data[:0], text...)
		return transport.Send(ctx, broadcast.Frame{Topic: "topic", Data: data})
	}

	testutil.Check(t, send("first", time.Minute))
	stall.Lock()
	for i := range 10 {
		if send(strconv.Itoa(i), 5*time.Millisecond) == nil {
			t.Error("Send succeeds on a stalled connection")
		}
	}
	stall.Unlock()
	testutil.Check(t, send("last", time.Minute))

	var got []string
	for text := <-frames; text != "last"; text = <-frames {
		if slices.Contains(got, text) {
			t.Fatalf("%q arrives again after %q", text, got)
		}
		got = append(got, text)
	}
}
