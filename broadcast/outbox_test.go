package broadcast_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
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
