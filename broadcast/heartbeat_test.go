package broadcast_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

func TestHeartbeatFindsLostTail(t *testing.T) {
	for _, unordered := range []bool{false, true} {
		virtualtime.Test(t, func(t *testing.T) {
			network, publisher, subscriber := pair(t, broadcast.NetworkOptions{Unordered: unordered})
			r := broadcasttest.NewRecorder(nil)
			subscribe(t, subscriber, r.Handler())
			publish(t, publisher, "one")
			network.SetFaults(broadcast.Faults{Loss: 1})
			publish(t, publisher, "two")
			publish(t, publisher, "three")
			network.SetFaults(broadcast.Faults{})
			time.Sleep(2 * time.Second)
			synctest.Wait()
			want := broadcast.Gap{Reason: broadcast.SeqHole, Topic: "topic", Origin: "publisher", From: 2, To: 3}
			if got := r.Gaps(); len(got) != 1 || got[0] != want {
				t.Errorf("unordered %v: got gaps %v, want %v", unordered, got, want)
			}
		})
	}
}

func TestIdleHeartbeatsSlowDown(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		_, publisher, _ := pair(t, broadcast.NetworkOptions{})
		subscribe(t, publisher, broadcasttest.NewRecorder(nil).Handler())
		publish(t, publisher, "one")
		time.Sleep(time.Hour)
		synctest.Wait()
		// One for the message, four at 1, 3, 7 and 15 s at the latest, then one every 12 to 16 s.
		if frames := publisher.Stats().FramesSent; frames < 225 || frames > 305 {
			t.Errorf("%d frames in an idle hour, want about 260", frames)
		}
	})
}

// TestNewcomerIsGreeted: an idle node makes itself known to a new one soon. Only a message from after Subscribe makes that a gap.
func TestNewcomerIsGreeted(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		network, publisher, old := pair(t, broadcast.NetworkOptions{})
		subscribe(t, old, broadcasttest.NewRecorder(nil).Handler())
		publish(t, old, "one")
		time.Sleep(time.Hour)
		newcomer := newBus(t, broadcast.Options{Transport: network.Transport(), Origin: "newcomer"})
		r := broadcasttest.NewRecorder(nil)
		subscribe(t, newcomer, r.Handler())
		synctest.Wait()
		network.SetFaults(broadcast.Faults{Loss: 1})
		publish(t, publisher, "lost")
		network.SetFaults(broadcast.Faults{})
		time.Sleep(time.Second)
		synctest.Wait()
		if got := newcomer.Presence("topic"); len(got) != 2 || got[0].Origin != "newcomer" || got[1].Origin != "subscriber" {
			t.Errorf("present are %+v, want the newcomer and the old subscriber", got)
		}
		want := broadcast.Gap{Reason: broadcast.NewOrigin, Topic: "topic", Origin: "publisher", From: 1, To: 1}
		if got := r.Gaps(); len(got) != 1 || got[0] != want {
			t.Errorf("got gaps %v, want %v", got, want)
		}
	})
}

func TestGoodbyeIsNoLoss(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		_, publisher, subscriber := pair(t, broadcast.NetworkOptions{Unordered: true})
		r := broadcasttest.NewRecorder(nil)
		subscribe(t, subscriber, r.Handler())
		publish(t, publisher, "one")
		if err := publisher.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		synctest.Wait()
		if gaps := r.Gaps(); len(gaps) != 0 {
			t.Errorf("an origin that closed made gaps: %v", gaps)
		}
	})
}

// hooked is a transport that calls a function before each Send, and declares no signals.
type hooked struct {
	broadcast.Transport
	before func(broadcast.Frame) error
}

func (h hooked) Capabilities() broadcast.Capabilities {
	return broadcast.Capabilities{Ordered: true, Echo: true}
}

func (h hooked) Send(ctx context.Context, frame broadcast.Frame) error {
	if h.before != nil {
		if err := h.before(frame); err != nil {
			return err
		}
	}
	return h.Transport.Send(ctx, frame)
}

func hookedBus(t *testing.T, network *broadcast.Network, before func(broadcast.Frame) error) *broadcast.Bus {
	t.Helper()
	return newBus(t, broadcast.Options{Transport: hooked{network.Transport(), before}})
}

func TestUnusedTopicStopsItsHeartbeats(t *testing.T) {
	m := broadcast.Message{Topic: "topic"}
	for name, c := range map[string]struct {
		refusal error
		use     func(*testing.T, *broadcast.Bus)
	}{
		"published": {nil, func(t *testing.T, bus *broadcast.Bus) { publish(t, bus, "one") }},
		"refused":   {broadcast.ErrRejected, func(t *testing.T, bus *broadcast.Bus) { _ = bus.Publish(t.Context(), m) }},
		"subscribed": {nil, func(t *testing.T, bus *broadcast.Bus) {
			s := subscribe(t, bus, broadcasttest.NewRecorder(nil).Handler())
			synctest.Wait()
			_ = s.Close(t.Context())
		}},
		"requested": {nil, func(t *testing.T, bus *broadcast.Bus) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			must1[broadcast.Replies](t)(bus.Request(ctx, m))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				var frames atomic.Int64
				bus := hookedBus(t, broadcast.NewNetwork(broadcast.NetworkOptions{}), func(broadcast.Frame) error {
					frames.Add(1)
					return c.refusal
				})
				for range 2 { // the topic can be used again
					c.use(t, bus)
					time.Sleep(65 * time.Second)
					if frames.Swap(0) == 0 {
						t.Error("no frame was sent")
					}
					time.Sleep(time.Hour)
					if n := frames.Load(); n > 0 {
						t.Errorf("%d frames were sent on an unused topic", n)
					}
				}
			})
		})
	}
}

func TestRestingPublisherCausesNoGap(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		publisher, r := hookedBus(t, network, nil), broadcasttest.NewRecorder(nil)
		subscribe(t, hookedBus(t, network, nil), r.Handler())
		for range 3 {
			publish(t, publisher, "message")
			time.Sleep(4 * time.Hour)
		}
		if len(r.Messages()) != 3 || len(r.Gaps()) > 0 {
			t.Fatalf("%d messages and the gaps %v, want 3 and none", len(r.Messages()), r.Gaps())
		}
		network.SetFaults(broadcast.Faults{Loss: 1})
		publish(t, publisher, "lost")
		network.SetFaults(broadcast.Faults{})
		time.Sleep(2 * time.Second)
		if gaps := r.Gaps(); len(gaps) != 1 || !gaps[0].Covers(publisher.Origin(), 4) {
			t.Errorf("the gaps are %v, want one for the fourth message", gaps)
		}
	})
}

// TestSilentOutageIsOneGap: a job publishes and leaves while frames vanish. Only the heartbeats of other listeners can reveal that.
func TestSilentOutageIsOneGap(t *testing.T) {
	for _, outage := range []time.Duration{17 * time.Second, 10 * time.Minute} {
		virtualtime.Test(t, func(t *testing.T) {
			network, r := broadcast.NewNetwork(broadcast.NetworkOptions{}), broadcasttest.NewRecorder(nil)
			subscribe(t, hookedBus(t, network, nil), r.Handler())
			for range 5 {
				subscribe(t, hookedBus(t, network, nil), broadcasttest.NewRecorder(nil).Handler())
			}
			time.Sleep(10 * time.Minute)
			network.SetFaults(broadcast.Faults{Loss: 1})
			job := hookedBus(t, network, nil)
			publish(t, job, "lost")
			_ = job.Close(t.Context())
			time.Sleep(outage)
			if gaps := r.Gaps(); len(gaps) > 0 {
				t.Errorf("gaps before the outage of %v has ended: %v", outage, gaps)
			}
			network.SetFaults(broadcast.Faults{})
			time.Sleep(10 * time.Minute)
			if gaps := r.Gaps(); len(gaps) != 1 || !gaps[0].MustFlush() || !gaps[0].Covers(job.Origin(), 1) {
				t.Errorf("after an outage of %v the gaps are %v, want one that covers the job", outage, gaps)
			}
		})
	}
}

// TestGoodbyeFollowsAHeartbeatInFlight: Close waits for another topic's outbox, and heartbeats are slow to return meanwhile.
func TestGoodbyeFollowsAHeartbeatInFlight(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		network, r := broadcast.NewNetwork(broadcast.NetworkOptions{}), broadcasttest.NewRecorder(nil)
		subscribe(t, hookedBus(t, network, nil), r.Handler())
		publisher := hookedBus(t, network, func(frame broadcast.Frame) error {
			if frame.Topic == "slow" && !frame.Control {
				time.Sleep(1100 * time.Millisecond)
			} else if frame.Control {
				time.Sleep(500 * time.Millisecond)
			}
			return nil
		})
		publish(t, publisher, "one")
		if err := errors.Join(publisher.Enqueue(t.Context(), broadcast.Message{Topic: "slow"}), publisher.Close(t.Context())); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if gaps := r.Gaps(); len(gaps) > 0 {
			t.Errorf("a clean Close caused the gaps %v", gaps)
		}
	})
}

// TestBusyListenerLeaves: a node that publishes without a pause still announces the end of its subscription.
func TestBusyListenerLeaves(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		watcher := hookedBus(t, network, nil)
		subscribe(t, watcher, broadcasttest.NewRecorder(nil).Handler())
		busy := hookedBus(t, network, func(broadcast.Frame) error { time.Sleep(10 * time.Millisecond); return nil })
		s := subscribe(t, busy, broadcasttest.NewRecorder(nil).Handler())
		for i := range 100 {
			_ = busy.Enqueue(t.Context(), broadcast.Message{Topic: "topic"})
			time.Sleep(5 * time.Millisecond)
			if i == 50 {
				_ = s.Close(t.Context())
			}
		}
		if slices.ContainsFunc(watcher.Presence("topic"), func(p broadcast.Presence) bool { return p.Origin == busy.Origin() }) {
			t.Error("a node without a subscription is present")
		}
	})
}

// A loss is reported after the broker has refused frames, whatever the refusal did to the topic's heartbeats.
func TestHeartbeatsOutlastARefusal(t *testing.T) {
	for name, refusal := range map[string]error{"too large": broadcast.ErrTooLarge, "rejected": broadcast.ErrRejected} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				network, r := broadcast.NewNetwork(broadcast.NetworkOptions{}), broadcasttest.NewRecorder(nil)
				subscribe(t, hookedBus(t, network, nil), r.Handler())
				var accepts atomic.Bool
				publisher := hookedBus(t, network, func(broadcast.Frame) error {
					if accepts.Load() {
						return nil
					}
					return refusal
				})
				m := broadcast.Message{Topic: "topic", Payload: make([]byte, 4096)}
				if name == "rejected" {
					_ = publisher.Enqueue(t.Context(), m) // it is dropped, and its number is used up
				} else {
					_ = publisher.Publish(t.Context(), m) // its number is taken back
				}
				time.Sleep(10 * time.Minute)
				accepts.Store(true)
				if name == "too large" {
					network.SetFaults(broadcast.Faults{Loss: 1})
					publish(t, publisher, "lost")
					network.SetFaults(broadcast.Faults{})
				}
				time.Sleep(time.Minute)
				if !slices.ContainsFunc(r.Gaps(), func(g broadcast.Gap) bool { return g.Covers(publisher.Origin(), 1) }) {
					t.Errorf("the gaps %v do not cover the lost message", r.Gaps())
				}
				_ = publisher.Flush(t.Context()) // takes the failure that Close would report
			})
		})
	}
}
