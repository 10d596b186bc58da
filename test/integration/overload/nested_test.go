package overload_test

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// startJob keeps some workers reading new keys until the end of the test.
func startJob(t *testing.T, cache getter, workers int) {
	var job sync.WaitGroup
	t.Cleanup(job.Wait)
	for worker := range workers {
		job.Go(func() {
			for i := 0; t.Context().Err() == nil; i++ {
				_, _ = cache.Get(t.Context(), "job"+strconv.Itoa(worker)+":"+strconv.Itoa(i))
			}
		})
	}
}

// Only ten of the waiting pages reach the queue of the inputs, so its length understates their demand.
func TestPagesWithTheirOwnLimitFitBesideAJob(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newLimitedNode(t, 200*time.Millisecond)
		items := n.items(t)
		pages := n.pages(t, 10, readerOf(items))
		startJob(t, items, 30)
		if failed := (demand{perSecond: 25}).run(t, pages); failed > 0 {
			t.Errorf("%d %% of the pages failed, although they need only five slots", failed)
		}
	})
}

// A pool has no timeout that could fail these patient readers, but a Compute has.
func TestPatientPagesPassTheBacklogOfAJob(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := newLimitedNode(t, 200*time.Millisecond)
		items := n.items(t)
		pages := n.pages(t, 0, func(ctx context.Context, page string) (string, error) {
			for _, input := range Numbered(page+":", 10) {
				if _, err := items.Get(ctx, input); err != nil {
					return "", err
				}
			}
			return page, nil
		})
		startJob(t, items, 60)
		var readers sync.WaitGroup
		defer readers.Wait()
		for _, page := range Numbered("page", 7) {
			readers.Go(func() {
				if _, err := pages.Get(t.Context(), page); err != nil {
					t.Error(err)
				}
			})
		}
	})
}
