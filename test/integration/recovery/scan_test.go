//go:build full

package recovery_test

import (
	"testing"
	"time"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
)

// Another program's slow commands delay each SCAN, as the scans of other nodes would. But only one node scans.
func TestOnlyALaterScanInAFleetRests(t *testing.T) {
	t.Parallel()
	const (
		slowCommand = 30 * time.Millisecond
		unrested    = 2 * time.Second // without rests, a scan takes about 1 s
	)
	for name, c := range map[string]struct {
		nodes                int
		rescanFrom, rescanTo time.Duration
	}{
		"alone":      {1, 0, unrested},
		"in a fleet": {30, unrested, Patience},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			r := startRedis(t, 1)
			r.nodes, r.otherKeys = c.nodes, 200_000
			node := openNode(t, r, nil)
			t.Cleanup(r.hurry)
			time.Sleep(time.Second) // the node learns the size of the fleet
			go func() {
				for t.Context().Err() == nil {
					r.shards[0].occupy(slowCommand)
				}
			}()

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
