package outage_test

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func wantDisconnected(t *testing.T, node fleetNode) {
	t.Helper()
	if err := node.Fence(t.Context()); !errors.Is(err, nearcache.ErrDisconnected) {
		t.Fatalf("Fence: %v, want ErrDisconnected", err)
	}
}

// A session's request goes on after its fence has failed. The replay had ended before the write, whose message is still on its way.
func TestRequireBusDoesNotResumeWithAReplayFromBeforeAFailedFence(t *testing.T) {
	withAndWithoutRedis(t, func(t *testing.T, f *boundedFleet) {
		_, reader, writes, reads := f.pair(t)
		reader.link.receiver.Gap(linkDown)
		reader.link.lag()
		f.source.Set("k", "new")
		Check(t, writes.Delete(t.Context(), "k"))
		wantDisconnected(t, reader)
		reader.link.receiver.Gap(broadcast.Gap{Reason: broadcast.Resumed})
		synctest.Wait()
		if value := Get(t, reads, "k"); value != "new" {
			t.Errorf("read %q after the failed fence", value)
		}
		reader.link.catchUp()
		synctest.Wait()
		if !InLocal(reads, "other") {
			t.Error("L1 has not resumed as soon as the broker could confirm it")
		}
	})
}

// A blockedLog is a writer that waits until it is closed.
type blockedLog chan struct{}

func (l blockedLog) Write(p []byte) (int, error) {
	<-l
	return len(p), nil
}

// The first fence has its proof and waits for the handler, while a write and a failed fence overtake it.
func TestRequireBusDoesNotResumeWithAFenceFromBeforeAFailedOne(t *testing.T) {
	withAndWithoutRedis(t, func(t *testing.T, f *boundedFleet) {
		log := make(blockedLog)
		f.busLogger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
		_, reader, writes, reads := f.pair(t)
		reader.link.receiver.Gap(broadcast.Gap{Reason: broadcast.Resumed}) // the handler's goroutine logs it
		earlier := make(chan error, 1)
		go func() { earlier <- reader.Fence(t.Context()) }()
		synctest.Wait()

		reader.link.lag()
		defer reader.link.catchUp()
		f.source.Set("k", "new")
		Check(t, writes.Delete(t.Context(), "k"))
		reader.link.failFences()
		wantDisconnected(t, reader)
		close(log)
		Check(t, <-earlier)
		Want(t, reads, "k", "new")
	})
}
