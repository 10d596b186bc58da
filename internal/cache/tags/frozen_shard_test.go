package tags

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/cache/write"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// A skippedShard is a fake with an open circuit breaker for the keys that contain "skipped".
type skippedShard struct {
	*fake
	frozen bool // otherwise the shard has recovered, and the node has not noticed yet
}

func (skippedShard) CircuitOpen(key string) bool { return strings.Contains(key, "skipped") }

func (s skippedShard) AddNotes(ctx context.Context, notes []l2.Note) []error {
	failures := s.fake.AddNotes(ctx, notes)
	for i, note := range notes {
		if s.frozen && s.CircuitOpen(note.Key) {
			<-ctx.Done()
			failures[i] = ctx.Err()
		}
	}
	return failures
}

// setMany writes items with a deadline, and returns those that were sent in time.
func (s skippedShard) setMany(t *testing.T, keys ...string) (written []string, failures []error) {
	t.Helper()
	x := s.index("tag")
	x.Redis = s
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	ttls := slices.Repeat([]time.Duration{time.Hour}, len(keys))
	result := x.Write(ctx, Set, keys, ttls, func(locations []string, _ []int) write.Result {
		if ctx.Err() == nil {
			written = lists.Map(locations, KeyOf)
		}
		return write.Result{}
	})
	must(t, result.Rejection)
	return written, result.Failures
}

func TestABatchDoesNotWaitForASkippedShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := skippedShard{fake: new(fake), frozen: true}
		written, failures := s.setMany(t, "skipped", "healthy")
		if !slices.Equal(written, []string{"healthy"}) || failures[1] != nil {
			t.Errorf("wrote %q in time, with the error %v; want only the healthy item", written, failures[1])
		}
		if s.get(RegistryKey(tagPrefix, "healthy")).State != l2.Held {
			t.Error("the healthy item is not registered")
		}
		if !errors.Is(failures[0], errs.ErrPending) || len(s.pending) != 1 {
			t.Errorf("got %v and %d pending deletions; want one for the skipped item", failures[0], len(s.pending))
		}
	})
}

func TestAWriteThatDelaysNoOtherShardIsStillTried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		written, _ := skippedShard{fake: new(fake)}.setMany(t, "skipped 1", "skipped 2")
		if len(written) != 2 {
			t.Errorf("wrote %q, want both items", written)
		}
	})
}
