package write

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// SetMany writes items without calling Store. It rejects the whole batch if one key or value is invalid.
func (w *Writer) SetMany(ctx context.Context, keys []string, values []erased.Value, override time.Duration) (Failures, error) {
	settings := make([]l2.Setting, len(keys))
	for i, key := range keys {
		s, err := w.Encode(key, values[i], override)
		if err != nil {
			return nil, err
		}
		settings[i] = s.Setting
	}
	return w.evictAndAnnounce(ctx, keys, func(full []string) Failures {
		put := func() Failures {
			return w.Redis.ByShard(full, func(shard l2.Shard) Failures {
				if len(shard.Keys) == len(full) { // one server needs no copy
					return w.putMany(ctx, full, settings)
				}
				return w.putMany(ctx, shard.Keys, lists.Pick(settings, shard.Indexes))
			})
		}
		switch {
		case w.NoRedis:
			return nil
		case w.Generations:
			return w.Redis.WriteAndRemember(full, put)
		}
		return w.Redis.Overwrite(full, put)
	})
}

// putMany writes the keys of one shard.
func (w *Writer) putMany(ctx context.Context, full []string, settings []l2.Setting) Failures {
	var failures Failures
	left := ctx.Done() // the write must not touch ctx after its caller has returned
	hasLeft := func() bool {
		select {
		case <-left:
			return true
		default:
			return false
		}
	}
	overtaken := w.Redis.AwaitLateWrites(ctx, full...)
	write := func(lasting context.Context) error {
		failures = w.Redis.PutMany(lasting, full, settings)
		for i, err := range overtaken {
			failures[i] = cmp.Or(failures[i], err)
		}
		if !hasLeft() || w.LoaderInfo.Configured { // otherwise do not delete: Redis may hold the only copies
			for i, err := range failures {
				failures[i] = w.dropUnwritten(lasting, full[i], err)
			}
			w.deleteAfterBreak(lasting, full, failures)
		}
		if hasLeft() { // readers may have cached the old values since the caller returned
			if w.LoaderInfo.Configured { // the late values may have overwritten the caller's next write
				_ = w.Redis.DeleteInRedis(lasting, full, 0) // a failed deletion is queued
			}
			w.Node.Overwritten(full...)
			_ = w.Node.Announce(lasting, full) // a failed announcement is queued
		}
		return nil
	}
	if err := w.Redis.RunDetached(ctx, write, full...); err != nil {
		return slices.Repeat(Failures{err}, len(full))
	}
	return failures
}
