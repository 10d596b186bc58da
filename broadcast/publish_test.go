package broadcast_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// gated is a transport whose Send waits for the test, or fails as it says.
type gated struct {
	broadcast.Transport
	gate chan error // what each Send returns; sends are let through to the network on nil
	echo bool
}

// errUnanswered lets a frame through, too, but its sender does not hear of that.
var errUnanswered = errors.New("the connection was lost before the answer")

func (g *gated) Send(ctx context.Context, frame broadcast.Frame) error {
	if g.gate == nil {
		return g.Transport.Send(ctx, frame)
	}
	select {
	case err := <-g.gate:
		if err == nil || errors.Is(err, errUnanswered) {
			return errors.Join(err, g.Transport.Send(ctx, frame))
		}
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (g *gated) Capabilities() broadcast.Capabilities {
	c := g.Transport.Capabilities()
	c.Echo = g.echo
	return c
}

func gatedPair(t *testing.T, options broadcast.Options) (*gated, *broadcast.Bus, *broadcasttest.Recorder) {
	t.Helper()
	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	g := &gated{Transport: network.Transport(), gate: make(chan error), echo: true}
	options.Transport, options.Origin = g, "publisher"
	publisher := newBus(t, options)
	t.Cleanup(func() { close(g.gate) }) // before the bus is closed
	r := broadcasttest.NewRecorder(nil)
	subscribe(t, newBus(t, broadcast.Options{Transport: network.Transport()}), r.Handler())
	return g, publisher, r
}

func TestWhatWaitsTravelsTogether(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g, publisher, r := gatedPair(t, broadcast.Options{})
		for i := range 50 {
			go publish(t, publisher, fmt.Sprint(i))
			synctest.Wait()
		}
		g.gate <- nil // a lone message
		synctest.Wait()
		g.gate <- nil // everything behind it
		synctest.Wait()
		if got := len(r.Messages()); got != 50 {
			t.Errorf("two frames brought %d messages, want 50", got)
		}
		for i, payload := range payloads(r) {
			if payload != fmt.Sprint(i) {
				t.Fatalf("message %d is %s", i, payload)
			}
		}
	})
}

// failing is a transport whose broker takes nothing, and says why.
type failing struct{ broadcast.Transport }

func (failing) Send(context.Context, broadcast.Frame) error { return errors.New("the disk is full") }

// TestWhyNothingIsAccepted: a publisher that gives up is told what the broker said.
func TestWhyNothingIsAccepted(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		publisher := newBus(t, broadcast.Options{Transport: failing{broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()}})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := publisher.Publish(ctx, broadcast.Message{Topic: "topic"})
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "the disk is full") {
			t.Errorf("got %v, want DeadlineExceeded and the broker's reason", err)
		}
	})
}

func TestGivenUpMessageIsNotSent(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g, publisher, r := gatedPair(t, broadcast.Options{})
		go publish(t, publisher, "one")
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		err := publisher.Publish(ctx, broadcast.Message{Topic: "topic", Payload: []byte("given up")})
		if !errors.Is(err, broadcast.ErrUndelivered) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want ErrUndelivered and DeadlineExceeded", err)
		}
		go publish(t, publisher, "two")
		synctest.Wait()
		g.gate <- nil
		synctest.Wait()
		g.gate <- nil
		synctest.Wait()
		if got := payloads(r); !slices.Equal(got, []string{"one", "two"}) || len(r.Gaps()) != 0 {
			t.Errorf("got %v and gaps %v, want one and two, and no gap for what its publisher knows was not sent", got, r.Gaps())
		}
	})
}

// TestInterruptedMessageIsSent: the context of a publisher ends while the broker has its frame. Only a long wait counts against the broker.
func TestInterruptedMessageIsSent(t *testing.T) {
	for wait, live := range map[time.Duration]bool{time.Millisecond: true, time.Second: false} {
		virtualtime.Test(t, func(t *testing.T) {
			g, publisher, r := gatedPair(t, broadcast.Options{})
			ctx, cancel := context.WithTimeout(t.Context(), wait)
			defer cancel()
			began := time.Now()
			err := publisher.Publish(ctx, broadcast.Message{Topic: "topic", Payload: []byte("interrupted")})
			if !errors.Is(err, broadcast.ErrUndelivered) || !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != wait {
				t.Errorf("got %v after %v, want ErrUndelivered and DeadlineExceeded after %v", err, time.Since(began), wait)
			}
			if publisher.Live("topic") != live {
				t.Errorf("after %v, Live is %t", wait, !live)
			}
			go publish(t, publisher, "next")
			g.gate <- nil
			g.gate <- nil
			synctest.Wait()
			if got := payloads(r); !slices.Equal(got, []string{"interrupted", "next"}) || len(r.Gaps()) > 0 {
				t.Errorf("delivered %q with the gaps %v, want both messages and no gap", got, r.Gaps())
			}
		})
	}
}

func TestRetryIsOneMessage(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g, publisher, r := gatedPair(t, broadcast.Options{})
		go func() {
			for range 5 {
				g.gate <- errors.New("away")
			}
			g.gate <- nil
		}()
		publish(t, publisher, "one")
		synctest.Wait()
		if got := payloads(r); !slices.Equal(got, []string{"one"}) || publisher.Stats().Retries != 5 {
			t.Errorf("got %v after %d retries, want one message and 5", got, publisher.Stats().Retries)
		}
	})
}

// TestTooLargeAfterItWasTaken: a frame is accepted without an answer, and refused when it is repeated. What follows is no repetition.
func TestTooLargeAfterItWasTaken(t *testing.T) {
	t.Run("one message", func(t *testing.T) {
		virtualtime.Test(t, func(t *testing.T) {
			g, publisher, r := gatedPair(t, broadcast.Options{})
			go func() {
				g.gate <- errUnanswered
				g.gate <- broadcast.ErrTooLarge
				g.gate <- nil
			}()
			if err := publisher.Publish(t.Context(), broadcast.Message{Topic: "topic", Payload: []byte("taken")}); !errors.Is(err, broadcast.ErrTooLarge) {
				t.Errorf("publish gave %v, want ErrTooLarge", err)
			}
			publish(t, publisher, "next")
			synctest.Wait()
			if got := payloads(r); !slices.Equal(got, []string{"taken", "next"}) {
				t.Errorf("delivered %q, want both messages", got)
			}
		})
	})
	t.Run("a message whose publisher gave up, and another", func(t *testing.T) {
		virtualtime.Test(t, func(t *testing.T) {
			g, publisher, r := gatedPair(t, broadcast.Options{})
			go publish(t, publisher, "before")
			synctest.Wait()
			ctx, giveUp := context.WithCancel(t.Context())
			go func() { _ = publisher.Publish(ctx, broadcast.Message{Topic: "topic", Payload: []byte("first")}) }()
			synctest.Wait()
			go publish(t, publisher, "second")
			synctest.Wait()
			g.gate <- nil // before
			g.gate <- errUnanswered
			giveUp()
			synctest.Wait()
			g.gate <- broadcast.ErrTooLarge
			g.gate <- nil // first
			g.gate <- nil // second
			go func() { g.gate <- nil }()
			publish(t, publisher, "next")
			synctest.Wait()
			if got := payloads(r); !slices.Equal(got, []string{"before", "first", "second", "next"}) || len(r.Gaps()) > 0 {
				t.Errorf("delivered %q with the gaps %v, want each message once, and none", got, r.Gaps())
			}
		})
	})
}

func TestDroppedFromOutboxIsSeen(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g, publisher, r := gatedPair(t, broadcast.Options{OutboxTimeout: time.Second})
		away := make(chan struct{})
		go func() {
			for {
				select {
				case g.gate <- errors.New("away"):
				case <-away:
					return
				}
			}
		}()
		for _, payload := range []string{"one", "two", "three"} {
			if err := publisher.Enqueue(t.Context(), broadcast.Message{Topic: "topic", Payload: []byte(payload)}); err != nil {
				t.Fatal(err)
			}
		}
		if err := publisher.Flush(t.Context()); !errors.Is(err, broadcast.ErrUndelivered) {
			t.Errorf("flush gave %v, want ErrUndelivered", err)
		}
		close(away)
		synctest.Wait()
		go func() { g.gate <- nil }()
		publish(t, publisher, "four")
		synctest.Wait()
		if got := publisher.Stats(); got.Undelivered != 3 || got.Outbox != 0 {
			t.Errorf("%d undelivered and %d in the outbox, want 3 and 0", got.Undelivered, got.Outbox)
		}
		gaps := r.Gaps()
		if got := payloads(r); !slices.Equal(got, []string{"four"}) || len(gaps) != 1 || gaps[0].From != 1 || gaps[0].To != 3 {
			t.Errorf("got %v and gaps %v, want four and a gap of 1 to 3", got, gaps)
		}
	})
}

func TestRejectionIsFinal(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g, publisher, _ := gatedPair(t, broadcast.Options{})
		go func() { g.gate <- fmt.Errorf("%w: no permission", broadcast.ErrRejected) }()
		err := publisher.Publish(t.Context(), broadcast.Message{Topic: "topic"})
		if !errors.Is(err, broadcast.ErrRejected) || !errors.Is(err, broadcast.ErrUndelivered) {
			t.Errorf("got %v, want ErrUndelivered and ErrRejected", err)
		}
		if retries := publisher.Stats().Retries; retries != 0 {
			t.Errorf("a rejected message was tried again %d times", retries)
		}
	})
}

// lateFailure is a transport that fails with its own error just as the publisher's context ends.
type lateFailure struct {
	broadcast.Transport
	cancel context.CancelFunc
}

func (lateFailure) SendsDirectly() {}

func (l lateFailure) Send(ctx context.Context, frame broadcast.Frame) error {
	if l.cancel(); ctx.Err() == nil { // the bus sends the frame again
		return l.Transport.Send(ctx, frame)
	}
	return io.ErrUnexpectedEOF
}

func TestPublishReportsItsContextBesideTheTransportsError(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	bus := newBus(t, broadcast.Options{Transport: lateFailure{broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport(), cancel}})
	err := bus.Publish(ctx, broadcast.Message{Topic: "topic"})
	if !errors.Is(err, broadcast.ErrUndelivered) || !errors.Is(err, context.Canceled) || !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v", err)
	}
}
