//go:build full && !kafkabroker

package kafka_test

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/broadcast/kafka"
)

// TestFaultLogLosesItsEnd: the cluster comes back without what it had acknowledged last, as brokers do that lose their
// power, or that elect a leader that was behind.
func TestFaultLogLosesItsEnd(t *testing.T) {
	runFault(t, "log-loses-its-end", nil, func(f broadcasttest.Fault, h *harness) {
		fake := h.cluster.(*fakeCluster)
		saved := f.TempDir()
		fake.Stop(f)
		copyDir(f, saved, fake.dir)
		fake.Start(f)
		passing(f)
		fake.Stop(f)
		if err := os.RemoveAll(fake.dir); err != nil {
			f.Fatal(err)
		}
		copyDir(f, fake.dir, saved)
		fake.Start(f)
	})
}

// TestReasonOutlivesDeadline: the caller's deadline ends an attempt, and the error still says what the attempt before it found.
func TestReasonOutlivesDeadline(t *testing.T) {
	fake := newFakeCluster(t)
	transport := newHarness(fake, func(o *kafka.Options) { o.Existing = true }).Transport(t)
	defer transport.Close(context.Background())
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	asked := 0
	fake.live.ControlKey(kmsg.Metadata.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		fake.live.KeepControl()
		if len(r.(*kmsg.MetadataRequest).Topics) == 0 {
			return nil, nil, false // the client asks for the brokers
		}
		if asked++; asked == 2 {
			cancel(context.DeadlineExceeded)
			fake.live.SleepControl(func() { <-t.Context().Done() })
		}
		return nil, nil, false
	})
	_, err := transport.Listen(ctx, fresh("missing"), newCounter())
	if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "Options.Existing") {
		t.Errorf("listen on a topic that does not exist gave %v", err)
	}
}

func copyDir(t testing.TB, to, from string) {
	t.Helper()
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
}

// TestIdleLogLosesItsEnd: nobody publishes, so only asking tells.
func TestIdleLogLosesItsEnd(t *testing.T) {
	for mode, vary := range modes {
		t.Run(mode, func(t *testing.T) {
			fake := newFakeCluster(t)
			h := newHarness(fake, vary)
			transport := h.Transport(t)
			defer transport.Close(context.Background())
			frame := broadcast.Frame{Topic: "lost-end", Data: []byte("frame")}
			r := newCounter()
			if _, err := transport.Listen(t.Context(), frame.Topic, r); err != nil {
				t.Fatal(err)
			}
			saved := t.TempDir()
			fake.Stop(t)
			r.expect(t, broadcast.Reconnect, true)
			copyDir(t, saved, fake.dir)
			fake.Start(t)
			r.expect(t, broadcast.Resumed, false)
			for range 10 {
				send(t, transport, frame)
				<-r.frames
			}
			fake.Stop(t)
			r.expect(t, broadcast.Reconnect, true)
			if err := os.RemoveAll(fake.dir); err != nil {
				t.Fatal(err)
			}
			copyDir(t, fake.dir, saved)
			fake.Start(t)
			r.expect(t, broadcast.Trimmed, false)
			send(t, transport, frame)
			<-r.frames
		})
	}
}

// expect waits for a gap.
func (c *counter) expect(t *testing.T, reason broadcast.Reason, open bool) {
	t.Helper()
	select {
	case gap := <-c.gaps:
		if gap.Reason != reason || gap.Open != open {
			t.Fatalf("the gap is %v, want %v with open %t", gap, reason, open)
		}
	case <-time.After(time.Minute):
		t.Fatalf("no gap, want %v with open %t", reason, open)
	}
}

// send repeats as the bus does.
func send(t *testing.T, transport broadcast.Transport, frame broadcast.Frame) {
	t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	deadline := time.After(time.Minute)
	for {
		err := transport.Send(t.Context(), frame)
		if err == nil {
			return
		}
		select {
		case <-tick.C:
		case <-deadline:
			t.Fatalf("send: %v", err)
		}
	}
}

// TestRefusals: what trying again cannot cure is told at once, to publishers and to subscribers.
func TestRefusals(t *testing.T) {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.EnableSASL(), kfake.EnableACLs(),
		kfake.Superuser("PLAIN", "admin", "secret"),
		kfake.User("PLAIN", "reader", "secret", kfake.ACL{
			Resource: kmsg.ACLResourceTypeTopic, Name: "other", Pattern: kmsg.ACLResourcePatternTypeLiteral,
			Operation: kmsg.ACLOperationRead, Allow: true,
		}))
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	transport, err := kafka.New(kafka.Options{
		Brokers: cluster.ListenAddrs(),
		Client:  []kgo.Opt{kgo.SASL(plain.Auth{User: "reader", Pass: "secret"}.AsMechanism())},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer transport.Close(context.Background())
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := transport.Send(ctx, broadcast.Frame{Topic: "refused", Data: []byte("frame")}); !errors.Is(err, broadcast.ErrRejected) {
		t.Errorf("send gave %v, want ErrRejected", err)
	}
	if _, err := transport.Listen(ctx, "refused", newCounter()); !errors.Is(err, broadcast.ErrRejected) {
		t.Errorf("listen gave %v, want ErrRejected", err)
	}
}

// TestListOffsetsTimeout: the client adds a request's timeout to the time for which it keeps the connection to a silent broker.
func TestListOffsetsTimeout(t *testing.T) {
	fake := newFakeCluster(t)
	live := fake.live
	var timeout atomic.Int32
	live.ControlKey(kmsg.ListOffsets.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		live.KeepControl()
		timeout.CompareAndSwap(0, r.(*kmsg.ListOffsetsRequest).TimeoutMillis)
		return nil, nil, false
	})
	newFencer(t, newHarness(fake, nil))
	if got := timeout.Load(); got == 0 || got > 1000 {
		t.Errorf("the timeout is %d ms, want 1 to 1000", got)
	}
}
