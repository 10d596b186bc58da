package broadcast_test

import (
	"context"
	"errors"
	"log"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

type capturedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

// captureDefaultLog redirects slog.Default, so the test must not be parallel.
func captureDefaultLog(t *testing.T) *capturedLog {
	captured, previous := new(capturedLog), log.Writer()
	log.SetOutput(captured)
	t.Cleanup(func() { log.SetOutput(previous) })
	return captured
}

func (c *capturedLog) Write(line []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.text.Write(line)
}

func (c *capturedLog) expect(t *testing.T, want int, text string) {
	t.Helper()
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	if got := strings.Count(c.text.String(), text); got != want {
		t.Errorf("the log has %q %d times, want %d:\n%s", text, got, want, &c.text)
	}
}

func failOnMessage(_ context.Context, m broadcast.Message) error {
	if m.Type == "panic" {
		panic("secret")
	}
	return errors.New("no such table")
}

func TestDefaultLogHasEachTopicAndCauseOnce(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		logged := captureDefaultLog(t)
		network, publisher, subscriber := pair(t, broadcast.NetworkOptions{})
		for _, topic := range []string{"a", "b"} {
			_, err := subscriber.Subscribe(t.Context(), topic, broadcast.Handler{Message: failOnMessage})
			testutil.Check(t, err)
			for range 3 {
				testutil.Check(t, publisher.Publish(t.Context(), broadcast.Message{Topic: topic}))
				testutil.Check(t, publisher.Publish(t.Context(), broadcast.Message{Topic: topic, Type: "panic"}))
				time.Sleep(time.Minute)
			}
			logged.expect(t, 1, "topic="+topic+` cause=error error="no such table"`)
			logged.expect(t, 1, "topic="+topic+" cause=panic")
		}
		network.Disconnect()
		network.Connect()
		network.Disconnect()
		network.Connect()
		logged.expect(t, 1, "broadcast: gap")
		logged.expect(t, 1, "set broadcast.Options.Logger")
		logged.expect(t, 0, "secret")
	})
}

func TestDefaultLogIsUnusedWithALogger(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		logged := captureDefaultLog(t)
		transport := broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()
		bus := newBus(t, broadcast.Options{Transport: transport, Logger: slog.New(slog.DiscardHandler)})
		subscribe(t, bus, broadcast.Handler{Message: failOnMessage}, broadcast.ReceiveOwn())
		publish(t, bus, "")
		logged.expect(t, 0, "broadcast")
	})
}

func TestDefaultLogOmitsAHandlerThatCloseCancels(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		logged := captureDefaultLog(t)
		_, publisher, subscriber := pair(t, broadcast.NetworkOptions{})
		s := subscribe(t, subscriber, broadcast.Handler{Message: func(ctx context.Context, _ broadcast.Message) error {
			<-ctx.Done()
			return ctx.Err()
		}})
		publish(t, publisher, "")
		synctest.Wait()
		testutil.Check(t, s.Close(t.Context()))
		logged.expect(t, 0, "broadcast")
	})
}
