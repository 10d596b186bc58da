package l2

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

// A Scanner lists and deletes the keys under a prefix.
type Scanner struct{ store *Store }

// Unlink deletes keys and evicts them from this node. It returns how many existed, and the first error.
func (sc *Scanner) Unlink(ctx context.Context, keys []string) (removed int64, err error) {
	for i, result := range sc.store.each(ctx, true, "PIPELINE UNLINK", keys, func(redis rueidis.Client, i int) rueidis.Completed {
		return redis.B().Unlink().Key(keys[i]).Build()
	}) {
		n, failure := result.AsInt64()
		removed, err = removed+n, cmp.Or(err, failure)
		sc.store.Caches.Forget(keys[i])
	}
	return removed, err
}

// EmptyPrefix deletes the keys under a prefix on all servers, except those under the spared prefixes. Without Redis it flushes all nodes.
func (sc *Scanner) EmptyPrefix(ctx context.Context, prefix string, spared []string) error {
	if sc.store.Bus != nil {
		return sc.store.Bus.AnnounceEverything(ctx)
	}
	emptied := func(p string) bool {
		return strings.HasPrefix(prefix, p) || strings.HasPrefix(p, prefix) && !UnderOneOf(p, spared)
	}
	if err := sc.store.Tombstones.WriteForPrefixes(ctx, emptied); err != nil {
		return err
	}
	if err := sc.UnlinkUnder(ctx, prefix, func(key string) bool { return !UnderOneOf(key, spared) && !IsTombstone(key) }); err != nil {
		return err
	}
	return sc.store.Tombstones.WriteForPrefixes(ctx, emptied)
}

// UnlinkUnder deletes the chosen keys under a prefix, on all servers.
func (sc *Scanner) UnlinkUnder(ctx context.Context, prefix string, chosen func(key string) bool) error {
	all, err := sc.store.Servers.Every()
	if err != nil {
		return err
	}
	return servers.InParallel(all, func(s *servers.Server) error {
		return sc.Scan(ctx, s, prefix, func(keys []string, _ bool) error {
			keys = lists.Filter(keys, chosen)
			defer sc.store.Undelivered.BeginDelete(keys)()
			_, err := sc.Unlink(ctx, slices.DeleteFunc(slices.Clone(keys), sc.store.Undelivered.isDone))
			return err
		})
	})
}

// batchKeys is the size of a SCAN batch and of a batch of pending deletions.
const batchKeys = 500

var globEscapes = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`, `]`, `\]`)

// Scan calls do for each batch of a server's keys under a prefix, until do returns an error. more is false for the last batch.
func (sc *Scanner) Scan(ctx context.Context, s *servers.Server, prefix string, do func(keys []string, more bool) error) error {
	for cursor := uint64(0); ; {
		scan, err := scanBatch(ctx, s, prefix, cursor)
		if err == nil {
			err = do(scan.Elements, scan.Cursor != 0)
		}
		if cursor = scan.Cursor; err != nil || cursor == 0 {
			return err
		}
	}
}

func scanBatch(ctx context.Context, s *servers.Server, prefix string, cursor uint64) (scan rueidis.ScanEntry, err error) {
	pattern := globEscapes.Replace(prefix) + "*"
	err = s.Send.RoundTrip(ctx, "SCAN", 1, func(ctx context.Context) (err error) {
		scan, err = s.Send.Redis.Do(ctx, s.Send.Redis.B().Scan().Cursor(cursor).Match(pattern).Count(batchKeys).Build()).AsScanEntry()
		return err
	})
	return scan, err
}

// Cursors are the positions of a scan of all servers, by the run ID of each. A SCAN cursor is valid only in the process that issued it,
// so a server that was restarted or replaced is scanned from the start.
type Cursors map[string]Cursor

// A Cursor is the position of a scan of one server.
type Cursor struct {
	Next uint64 `json:"next"`
	Done bool   `json:"done,omitempty"`
}

// UnlinkStep is UnlinkUnder in steps. It scans at least one batch of each unfinished server, and stops at the deadline.
// It returns the new cursors, also with an error.
func (sc *Scanner) UnlinkStep(ctx context.Context, prefix string, chosen func(key string) bool, from Cursors, deadline time.Time) (to Cursors, done bool, err error) {
	all, err := sc.store.Servers.Every()
	if err != nil {
		return from, false, err
	}
	var mu sync.Mutex
	to, done = make(Cursors), true
	err = servers.InParallel(all, func(s *servers.Server) error {
		id, err := runID(ctx, s)
		if err != nil {
			return err
		}
		cursor, err := sc.unlinkStep(ctx, s, prefix, chosen, from[id], deadline)
		finished := false
		if err == nil && cursor.Done { // unless another process has answered a part of the scan
			var now string
			now, err = runID(ctx, s)
			finished = now == id
		}
		mu.Lock()
		defer mu.Unlock()
		to[id], done = cursor, done && finished
		return err
	})
	if err != nil {
		for id, cursor := range from {
			if _, reached := to[id]; !reached {
				to[id] = cursor
			}
		}
	}
	return to, done && err == nil, err
}

func (sc *Scanner) unlinkStep(ctx context.Context, s *servers.Server, prefix string, chosen func(key string) bool, at Cursor, deadline time.Time) (Cursor, error) {
	for !at.Done {
		batch, err := scanBatch(ctx, s, prefix, at.Next)
		if err != nil {
			return at, err
		}
		if keys := lists.Filter(batch.Elements, chosen); len(keys) > 0 {
			if _, err := sc.Unlink(ctx, keys); err != nil {
				return at, err
			}
			sc.store.Caches.Deleted(ctx, keys)
		}
		if at = (Cursor{Next: batch.Cursor, Done: batch.Cursor == 0}); !time.Now().Before(deadline) {
			break
		}
	}
	return at, nil
}

var processID = rand.Text()

// runID identifies a server's process. If INFO has no run ID, the result is valid only in this process and until the next reconnect.
func runID(ctx context.Context, s *servers.Server) (string, error) {
	var info string
	err := s.Send.RoundTrip(ctx, "INFO", 1, func(ctx context.Context) (err error) {
		info, err = s.Send.Redis.Do(ctx, s.Send.Redis.B().Info().Section("server").Build()).ToString()
		return err
	})
	if err != nil && !reply.IsError(err) {
		return "", err
	}
	if id := reply.Info(info).Field("run_id"); id != "" {
		return id, nil
	}
	return fmt.Sprint(processID, " ", s.Node.Address, " ", s.Tracking.Status().Reconnects), nil
}
