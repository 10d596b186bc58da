package l2

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
)

// A Scanner lists and deletes the keys under a prefix.
type Scanner struct{ store *Store }

// unlink deletes keys and evicts them from this node. It returns how many existed, and the first error.
func (sc *Scanner) unlink(ctx context.Context, keys []string) (removed int64, err error) {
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
	_, err := sc.Sweep(ctx, &Sweep{Prefix: prefix, Delete: func(batch Batch) error {
		keys := lists.Filter(batch.Keys, chosen)
		defer sc.store.Undelivered.BeginDelete(keys)()
		_, err := batch.Unlink(ctx, slices.DeleteFunc(slices.Clone(keys), sc.store.Undelivered.isDone))
		return err
	}})
	return err
}

// batchKeys is the size of a SCAN batch and of a batch of pending deletions.
const batchKeys = 500

var globEscapes = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`, `]`, `\]`)

// Scan calls do for each batch of a server's keys under a prefix, until do returns an error. It misses keys that move: see Sweep.
func (sc *Scanner) Scan(ctx context.Context, s *servers.Server, prefix string, do func(keys []string) error) error {
	for cursor := uint64(0); ; {
		scan, err := scanBatch(ctx, s, prefix, cursor)
		if err == nil {
			err = do(scan.Elements)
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
