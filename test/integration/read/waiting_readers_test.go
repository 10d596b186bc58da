package read_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// Readers wait for a slow load on their own node, and then another node deletes the key.
func TestReadersFromBeforeAWriteTakeTheRunningLoad(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		tracksKeys bool
		firstErr   error
		want       string
		wantErr    error
	}{
		"a value":          {want: "old"},
		"per-key tracking": {tracksKeys: true, want: "old"},
		"not found":        {firstErr: nearcache.ErrNotFound, wantErr: nearcache.ErrNotFound},
		"but no failure":   {firstErr: errors.New("could not serialize access"), want: "new"},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			server.SetLatency(500 * time.Microsecond)
			options := OptionsFor(server)
			if c.tracksKeys {
				TrackKeys(&options)
			}
			var loads atomic.Int64
			load := func(context.Context, string) (string, error) {
				isFirst := loads.Add(1) == 1
				time.Sleep(300 * time.Millisecond)
				if isFirst {
					return "old", c.firstErr
				}
				return "new", nil
			}
			cache, writer := StringCache(t, Open(t, options), load), StringCache(t, Open(t, options), load)

			first := Reading(t.Context(), cache, "k")
			var readers sync.WaitGroup
			for _, o := range [][]nearcache.ReadOption{nil, {nearcache.Fresh()}, nil} {
				time.Sleep(20 * time.Millisecond)
				readers.Go(func() {
					if got, err := cache.Get(t.Context(), "k", o...); got != c.want || !errors.Is(err, c.wantErr) {
						t.Errorf("a waiting reader got %q, %v; want %q, %v", got, err, c.want, c.wantErr)
					}
				})
			}
			time.Sleep(20 * time.Millisecond)
			Check(t, writer.Delete(t.Context(), "k"))
			time.Sleep(20 * time.Millisecond)
			Want(t, cache, "k", "new") // this reader begins after the write
			readers.Wait()
			<-first
			if n := loads.Load(); n != 2 {
				t.Errorf("%d loads, want 2", n)
			}
		})
	}
}
