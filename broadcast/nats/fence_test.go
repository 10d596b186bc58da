//go:build full

package natsbus_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// fencer is a node that listens on the topic "prices".
type fencer struct {
	outage
	frames
	node broadcast.Fencer
}

func newFencer(t *testing.T, options server.Options, prepare func(outage)) fencer {
	t.Helper()
	options.JetStream = true
	o := outage{harness: newHarness(startBroker(t, options), makeStored), t: t}
	prepare(o)
	f := fencer{o, frames{broadcasttest.NewRecorder(nil)}, o.Transport(t).(broadcast.Fencer)}
	t.Cleanup(func() { _ = f.node.Close(context.Background()) })
	must[broadcast.Listener](t)(f.node.Listen(t.Context(), "prices", f.frames))
	return f
}

// withStream creates a stream that allows direct gets, which a fence must not use.
func withStream(o outage) {
	createStream(o.t, o.broker, jetstream.StreamConfig{Name: "nearcache-bus", Subjects: []string{"nearcache.bus.stream.>"}, AllowDirect: true})
}

func (f fencer) fence() error { return f.node.Fence(f.t.Context(), "prices") }

func (f fencer) await() {
	f.t.Helper()
	testutil.Eventually(f.t, "a fence", func() bool { return f.fence() == nil })
}

func (f fencer) trimmed() bool {
	return slices.ContainsFunc(f.Gaps(), func(gap broadcast.Gap) bool { return gap.Reason == broadcast.Trimmed })
}

func (f fencer) onStream(do func(context.Context, jetstream.Stream) error) {
	f.t.Helper()
	administer(f.t, f.broker, func(ctx context.Context, js jetstream.JetStream) error {
		return do(ctx, must[jetstream.Stream](f.t)(js.Stream(ctx, "nearcache-bus")))
	})
}

// stall pauses the node's consumer, as if the server lagged.
func (f fencer) stall() {
	f.onStream(func(ctx context.Context, stream jetstream.Stream) (err error) {
		for name := range stream.ConsumerNames(ctx).Name() {
			_, err = stream.PauseConsumer(ctx, name, time.Now().Add(time.Hour))
		}
		return err
	})
}

func TestIdleFenceRoundTrips(t *testing.T) {
	const fences = 20
	for name, c := range map[string]struct {
		before, after []string // Listen
		want          int64
	}{
		"a message was read": {nil, []string{"a"}, 1}, "a message precedes Listen": {[]string{"a"}, nil, 1}, "no message": {nil, nil, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFencer(t, server.Options{}, func(o outage) { withStream(o); o.publish("prices", c.before...) })
			f.publish("prices", c.after...)
			f.publish("flags", "x")
			testutil.Check(t, f.fence())
			requests := func() int64 {
				connections := must[*server.Connz](t)(f.live.Connz(nil)).Conns
				return connections[slices.IndexFunc(connections, func(c *server.ConnInfo) bool { return strings.HasPrefix(c.Name, "nearcache") })].InMsgs
			}
			before := requests()
			for range fences {
				testutil.Check(t, f.fence())
			}
			// The server counts a request after it has passed it on, so each reading may lack the last one.
			got := requests() - before
			counted := c.want*fences-1 <= got && got <= c.want*fences+1
			if !counted || len(f.Messages()) != len(c.after) || len(f.Gaps()) > 0 {
				t.Errorf("%d fences took %d requests, want %d each; %d messages and the gaps %v", fences, got, c.want, len(f.Messages()), f.Gaps())
			}
		})
	}
}

func TestFenceOnStalledConsumer(t *testing.T) {
	t.Parallel()
	f := newFencer(t, server.Options{}, withStream)
	f.stall()
	f.publish("flags", "x")
	f.publish("prices", "a")
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if f.node.Fence(ctx, "prices") == nil && len(f.Messages()) == 0 {
		t.Error("a fence passed an unread message")
	}
	f.onStream(func(ctx context.Context, stream jetstream.Stream) error { return stream.DeleteMsg(ctx, 2) })
	if f.await(); len(f.Messages()) == 0 && !f.trimmed() {
		t.Error("a fence passed a deleted message")
	}
}

// TestFenceAfterPurge: dropping what was read is no loss.
func TestFenceAfterPurge(t *testing.T) {
	t.Parallel()
	f := newFencer(t, server.Options{}, withStream)
	f.publish("prices", "a")
	f.await()
	f.onStream(func(ctx context.Context, stream jetstream.Stream) error { return stream.Purge(ctx) })
	if f.await(); f.trimmed() {
		t.Errorf("got the gaps %v", f.Gaps())
	}
}

// TestFenceOnRecreatedStream: the new stream ends exactly at the node's position.
func TestFenceOnRecreatedStream(t *testing.T) {
	for _, topic := range []string{"prices", "flags"} {
		t.Run(topic, func(t *testing.T) {
			t.Parallel()
			f := newFencer(t, server.Options{}, withStream)
			f.publish("prices", "a")
			f.await()
			administer(t, f.broker, func(ctx context.Context, js jetstream.JetStream) error { return js.DeleteStream(ctx, "nearcache-bus") })
			administer(t, f.broker, func(ctx context.Context, js jetstream.JetStream) error {
				_, err := js.CreateOrUpdateStream(ctx, jetstream.StreamConfig{Name: "nearcache-bus", Subjects: []string{"nearcache.bus.stream.>"}})
				return err
			})
			f.publish(topic, "b")
			if f.await(); !f.trimmed() {
				t.Errorf("a fence succeeded after the gaps %v, want Trimmed", f.Gaps())
			}
		})
	}
}

func TestNoFenceOnCopy(t *testing.T) {
	for name, config := range map[string]jetstream.StreamConfig{
		"mirror":  {Name: "nearcache-bus", Mirror: &jetstream.StreamSource{Name: "archive"}},
		"sources": {Name: "nearcache-bus", Sources: []*jetstream.StreamSource{{Name: "archive"}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFencer(t, server.Options{}, func(o outage) {
				createStream(t, o.broker, jetstream.StreamConfig{Name: "archive", Subjects: []string{"nearcache.bus.stream.>"}})
				createStream(t, o.broker, config)
			})
			if err := f.fence(); !errors.Is(err, broadcast.ErrNoFence) || !strings.Contains(err.Error(), "JetStreamOptions.Stream") {
				t.Errorf("got %v, want ErrNoFence and the remedy", err)
			}
		})
	}
}

func TestFencePermission(t *testing.T) {
	const needed = "$JS.API.STREAM.MSG.GET.nearcache-bus"
	documented := []string{"$JS.API.STREAM.INFO.nearcache-bus", "$JS.API.STREAM.CREATE.nearcache-bus", "$JS.API.CONSUMER.*.nearcache-bus.>", needed}
	for name, publish := range map[string][]string{"granted": documented, "missing": documented[:3]} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFencer(t, server.Options{Users: []*server.User{limited(publish, []string{"_INBOX.>"})}}, func(o outage) {
				o.client = []nats.Option{nats.UserInfo("service", "secret")}
			})
			if err := f.fence(); name == "granted" {
				testutil.Check(t, err)
			} else if !errors.Is(err, broadcast.ErrRejected) || !strings.Contains(err.Error(), needed) {
				t.Errorf("got %v, want ErrRejected and the subject", err)
			}
		})
	}
}
