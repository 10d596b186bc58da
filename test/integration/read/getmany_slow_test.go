package read_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// storedRows returns a new node whose Redis holds n rows of 2 KB, and the count of the rows that the node loads.
func storedRows(
	t *testing.T, n int, query time.Duration, changes ...func(*nearcache.Options),
) (*Memory, *nearcache.Cache[string], *atomic.Int64) {
	server, row, loaded := StartMemory(t), strings.Repeat("x", 2000), new(atomic.Int64)
	SetAll(t, server, Numbered(Prefix+"k", n), func(int) string { return row })
	loadMany := func(ctx context.Context, keys []string) (map[string]string, error) {
		loaded.Add(int64(len(keys)))
		rows := make(map[string]string)
		for _, key := range keys {
			rows[key] = row
		}
		select {
		case <-time.After(query):
			return rows, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	config := nearcache.Config[string]{Codec: nearcache.String(), LoadMany: loadMany}
	options := OptionsFor(server)
	for _, change := range changes {
		change(&options)
	}
	return server, NewCache(t, Open(t, options), config), loaded
}

func readPageWithin(t *testing.T, cache *nearcache.Cache[string], keys []string, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	if items, err := cache.GetMany(ctx, keys); len(items) != len(keys) {
		t.Errorf("%d of %d items: %.100v", len(items), len(keys), err)
	}
}

// Slow round trips shrink the parts of a batch, until a page has more parts than its deadline allows.
func TestPagesMeetTheirDeadlinesOnASlowRedis(t *testing.T) {
	const ms, rows = time.Millisecond, 400
	for _, timeout := range []time.Duration{150 * ms, 200 * ms, 300 * ms, 500 * ms, 1000 * ms} {
		RunVirtual(t, timeout.String(), func(t *testing.T) {
			server, cache, _ := storedRows(t, rows, 10*ms)
			server.SetLatency(150 * ms)
			var reading sync.WaitGroup
			for page := range slices.Chunk(Numbered("k", rows), 20) {
				time.Sleep(200 * ms)
				reading.Go(func() { readPageWithin(t, cache, page, timeout) })
			}
			reading.Wait()
		})
	}
}

// One late chunk says little about the next ones. Redis must still answer the batch, however slow the database is.
func TestBatchOutlastsOnePauseOfRedis(t *testing.T) {
	const ms, rows = time.Millisecond, 600
	for name, test := range map[string]struct {
		timeout, pause, query time.Duration
		maxLoaded             int64
	}{
		"time for all parts":            {timeout: 1900 * ms, pause: 960 * ms, query: 10 * ms, maxLoaded: 100},
		"little time, slow database":    {timeout: 300 * ms, pause: 160 * ms, query: 400 * ms, maxLoaded: 100},
		"little time, hanging database": {timeout: 300 * ms, pause: 240 * ms, query: time.Hour, maxLoaded: rows},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server, cache, loaded := storedRows(t, rows, test.query)
			server.SetLatency(ms / 2)
			Check(t, server.Pause())
			time.AfterFunc(test.pause, func() { _ = server.Resume() })
			readPageWithin(t, cache, Numbered("k", rows), test.timeout)
			if loaded.Load() > test.maxLoaded {
				t.Errorf("the database has loaded %d rows", loaded.Load())
			}
		})
	}
}

// The database hangs, so only Redis can answer. The remaining parts fit into the deadline only if they overlap.
func TestRestOfABatchIsSentAtOnce(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		keys := Numbered("k", 500)
		server, cache, _ := storedRows(t, len(keys), time.Hour, OneConnection)
		readPageWithin(t, cache, keys[:1], time.Second) // the node learns the size of a row
		server.SetLatency(100 * time.Millisecond)
		readPageWithin(t, cache, keys, time.Second)
	})
}
