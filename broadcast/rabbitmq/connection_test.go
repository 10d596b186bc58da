package rabbitmq_test

import (
	"context"
	"io"
	"net"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/rabbitmq"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// TestSlowHandshakes: a broker to which all nodes come back at once may need longer than a node waits. So the node waits longer each time.
func TestSlowHandshakes(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		waited := make(chan time.Duration, 100)
		silent := func(string, string) (net.Conn, error) {
			node, broker := net.Pipe()
			began := time.Now()
			go func() {
				_, _ = io.Copy(io.Discard, broker) // until the node gives up
				waited <- time.Since(began)
			}()
			return node, nil
		}
		transport, err := makeFanout(rabbitmq.Options{URLs: []string{"amqp://broker/"}, Config: amqp.Config{Dial: silent}})
		if err != nil {
			t.Fatal(err)
		}
		defer transport.Close(context.Background())
		var last time.Duration
		for range 3 {
			for len(waited) == 0 {
				if err := transport.Send(t.Context(), broadcast.Frame{Topic: "slow", Data: []byte("frame")}); err == nil {
					t.Fatal("a broker that says nothing has taken a frame")
				}
				time.Sleep(time.Millisecond)
			}
			if now := <-waited; now <= last {
				t.Errorf("the node waited for %v, and before that for %v", now, last)
			} else {
				last = now
			}
		}
	})
}
