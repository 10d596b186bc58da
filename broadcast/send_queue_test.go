package broadcast_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// A broker that rejects every message does so as fast as the program enqueues them.
func TestLogOfRejectedMessagesIsShort(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var log strings.Builder
		g, publisher, _ := gatedPair(t, broadcast.Options{Heartbeat: time.Minute, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		for range 101 {
			time.Sleep(10 * time.Millisecond)
			if err := publisher.Enqueue(t.Context(), broadcast.Message{Topic: "topic"}); err != nil {
				t.Fatal(err)
			}
			g.gate <- broadcast.ErrRejected
			synctest.Wait()
		}
		if lines := strings.Count(log.String(), "were not delivered"); lines != 2 || !strings.Contains(log.String(), "more=99") {
			t.Errorf("%d lines in a second, want 2, and the number of the others in the last", lines)
		}
		if got, err := publisher.Stats().Undelivered, publisher.Flush(t.Context()); got != 101 || err == nil {
			t.Errorf("%d messages count as undelivered, and Flush returns %v: want 101 and an error", got, err)
		}
	})
}

func TestRefusedMessagesLeaveTheByteLimit(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		g, publisher, _ := gatedPair(t, broadcast.Options{Heartbeat: time.Minute, OutboxMessages: 2, OutboxBytes: 1000})
		enqueue := func(size int, want error) {
			t.Helper()
			if err := publisher.Enqueue(t.Context(), broadcast.Message{Topic: "topic", Payload: make([]byte, size)}); !errors.Is(err, want) {
				t.Fatalf("a message of %d bytes: got %v, want %v", size, err, want)
			}
			synctest.Wait()
		}
		enqueue(1, nil)
		enqueue(1, nil)
		enqueue(5000, broadcast.ErrOutboxFull) // for the number of messages
		g.gate <- nil
		synctest.Wait()
		enqueue(2000, broadcast.ErrOutboxFull) // for its size
		enqueue(500, nil)
	})
}

// abandonable queues a message with Publish. The returned function makes that call give up.
func abandonable(t *testing.T, bus *broadcast.Bus, payload string) (abandon func()) {
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() { result <- bus.Publish(ctx, broadcast.Message{Topic: "topic", Payload: []byte(payload)}) }()
	synctest.Wait()
	return func() {
		t.Helper()
		cancel()
		if err := <-result; !errors.Is(err, context.Canceled) {
			t.Fatalf("Publish of %q: %v, want the context's error", payload, err)
		}
	}
}

// The broker hangs, so no retry looks at the queue.
func TestAbandonedMessageFreesItsRoomAtOnce(t *testing.T) {
	for name, c := range map[string]struct {
		abandoned []int
		inFrame   bool // the calls give up while their messages are in a frame, which is then refused as too large
		want      string
	}{
		"first":         {abandoned: []int{0}, want: "-bc+"},
		"middle":        {abandoned: []int{1}, want: "-ac+"},
		"last":          {abandoned: []int{2}, want: "-ab+"},
		"all":           {abandoned: []int{1, 2, 0}, want: "-+++"},
		"refused frame": {abandoned: []int{1}, inFrame: true, want: "-ac++"},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				g, publisher, r := gatedPair(t, broadcast.Options{Heartbeat: time.Minute, OutboxMessages: 4})
				answer := func(err error) {
					g.gate <- err
					synctest.Wait()
				}
				go publish(t, publisher, "-")
				synctest.Wait()
				abandon := []func(){abandonable(t, publisher, "a"), abandonable(t, publisher, "b"), abandonable(t, publisher, "c")}
				if c.inFrame {
					answer(nil)
				}
				for _, i := range c.abandoned {
					abandon[i]()
				}
				if c.inFrame {
					answer(broadcast.ErrTooLarge)
				}
				for range 10 { // only those that find room arrive
					_ = publisher.Enqueue(t.Context(), broadcast.Message{Topic: "topic", Payload: []byte("+")})
				}
				for range 3 {
					answer(nil)
				}
				var got []byte
				for _, m := range r.Messages() {
					got = append(got, m.Payload...)
				}
				if string(got) != c.want || len(r.Gaps()) > 0 {
					t.Errorf("got %q and the gaps %v, want %q and none", got, r.Gaps(), c.want)
				}
			})
		})
	}
}

func TestFlushThatGivesUpLeavesTheErrorToTheNext(t *testing.T) {
	for name, otherTopic := range map[string]bool{"dropped afterwards": false, "dropped before, on another topic": true} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				g, publisher, _ := gatedPair(t, broadcast.Options{Heartbeat: time.Hour})
				outcome := broadcast.ErrRejected
				if otherTopic {
					testutil.Check(t, publisher.Enqueue(t.Context(), broadcast.Message{Topic: "other"}))
					g.gate <- broadcast.ErrRejected
					outcome = nil
				}
				testutil.Check(t, publisher.Enqueue(t.Context(), broadcast.Message{Topic: "topic"}))
				ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
				defer cancel()
				if err := publisher.Flush(ctx); !errors.Is(err, context.DeadlineExceeded) {
					t.Fatalf("Flush returns %v while the broker hangs", err)
				}
				g.gate <- outcome
				if err := publisher.Flush(t.Context()); !errors.Is(err, broadcast.ErrRejected) {
					t.Errorf("the next Flush returns %v, want the dropped message's error", err)
				}
				testutil.Check(t, publisher.Flush(t.Context()))
			})
		})
	}
}
