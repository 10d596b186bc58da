//go:build full

package recovery_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
)

const slowCommand = 30 * time.Millisecond

// openBesideSlowCommands opens the only node of a fleet that scans. Another program's slow commands delay each SCAN, as
// the scans of other nodes would.
func openBesideSlowCommands(t *testing.T, nodes int) (*redis, *nearcache.Client) {
	r := startRedis(t, 1)
	r.nodes, r.otherKeys = nodes, 200_000
	node := openNode(t, r, nil)
	t.Cleanup(r.hurry)
	time.Sleep(time.Second) // the node learns the size of the fleet
	go func() {
		for t.Context().Err() == nil {
			r.shards[0].occupy(slowCommand)
		}
	}()
	return r, node
}

func TestOnlyALaterScanInAFleetRests(t *testing.T) {
	t.Parallel()
	const unrested = 2 * time.Second // without rests, a scan takes about 1 s
	for name, c := range map[string]struct {
		nodes                int
		rescanFrom, rescanTo time.Duration
	}{
		"alone":      {1, 0, unrested},
		"in a fleet": {30, unrested, Patience},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			r, node := openBesideSlowCommands(t, c.nodes)
			began := time.Now()
			revoked := openMirror(t, node, "revoked", mirror.Config[string]{})
			if took := time.Since(began); took > unrested {
				t.Errorf("New has taken %v", took)
			}

			began = time.Now()
			r.shards[0].cut()
			Eventually(t, "a second scan", func() bool { return revoked.Stats().Scans == 2 })
			if took := time.Since(began); took < c.rescanFrom || took > c.rescanTo {
				t.Errorf("the second scan has taken %v", took)
			}
		})
	}
}

// All nodes overflow at once, so the first scan must leave Redis room. The pauses after later scans take ten times as
// long as those, so their rests would count elevenfold.
func TestOnlyTheFirstScanOfATooLargeMirrorRests(t *testing.T) {
	t.Parallel()
	RunVirtual(t, "in a fleet", func(t *testing.T) {
		r, node := openBesideSlowCommands(t, 30)
		revoked := openMirror(t, node, "revoked", mirror.Config[string]{MaxBytes: 16 << 10})
		for range 2 {
			scans := r.shards[0].finishedScans.Load()
			setAll(t, r.client(false), time.Minute, Numbered("revoked:", 1000)...)
			Eventually(t, "the first scan", func() bool { return r.shards[0].finishedScans.Load() > scans })
			if gap := r.shards[0].takeScanGap(); gap <= 5*slowCommand {
				t.Errorf("the first scan has rested for at most %v", gap)
			}

			time.Sleep(90 * time.Second)
			if n, err := revoked.Len(t.Context()); n != 0 || err != nil {
				t.Errorf("30 s after the keys have expired, Len returns %d, %v", n, err)
			}
			if gap := r.shards[0].takeScanGap(); gap > 5*slowCommand {
				t.Errorf("a later scan has rested for %v", gap)
			}
		}
	})
}

func TestMirrorRecoversSoonAfterARestingScanHasOverflowed(t *testing.T) {
	t.Parallel()
	RunVirtual(t, "in a fleet", func(t *testing.T) {
		r, node := openBesideSlowCommands(t, 30)
		revoked := openMirror(t, node, "revoked", mirror.Config[string]{MaxBytes: 16 << 10})
		shard, began := r.shards[0], time.Now()
		shard.cut()
		_, err := shard.server.Do("SET", "revoked:large", string(make([]byte, 20<<10)))
		Check(t, err)
		Eventually(t, "the overflow", func() bool { return errors.Is(revoked.Stats().Err, mirror.ErrTooLarge) })
		scan := time.Since(began)
		_, err = shard.server.Do("DEL", "revoked:large")
		Check(t, err)

		time.Sleep(4 * scan)
		if n, err := revoked.Len(t.Context()); n != 0 || err != nil {
			t.Errorf("%v after a scan of %v, Len returns %d, %v", 4*scan, scan, n, err)
		}
	})
}

// Half of the flags are not set. A round trip for each flag would take longer than a request may.
func TestPagesWithManyFlagsAreCachedWithoutWaitingForAScan(t *testing.T) {
	t.Parallel()
	RunVirtual(t, "in a fleet", func(t *testing.T) {
		r, node := openBesideSlowCommands(t, 30)
		setAll(t, r.client(false), time.Hour, Numbered("flag:", 10)...)
		flags := openFlags(t, node)
		pages, err := derived.New(node, derived.Config[int, int]{
			Name: "pages",
			Compute: func(ctx context.Context, _ int) (set int, _ error) {
				for _, name := range Numbered("", 20) {
					if _, err := flags.Get(ctx, name); err == nil {
						set++
					} else if !errors.Is(err, nearcache.ErrNotFound) {
						return 0, err
					}
				}
				return set, nil
			},
		})
		Check(t, err)
		r.otherKeys = 10_000_000
		r.shards[0].cut()

		const requests, pageCount = 200, 50
		for request := range requests {
			time.Sleep(100 * time.Millisecond)
			began := time.Now()
			if set, err := pages.Get(t.Context(), request%pageCount); set != 10 || err != nil || time.Since(began) > 0 {
				t.Fatalf("request %d: %d flags, %v after %v", request, set, err, time.Since(began))
			}
		}
		if computed, scans := pages.Stats().Computations, flags.Stats().Scans; computed > 2*pageCount || scans != 1 {
			t.Errorf("%d pages took %d computations, and %d scans have ended", pageCount, computed, scans)
		}
	})
}
