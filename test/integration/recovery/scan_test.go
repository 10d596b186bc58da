//go:build full

package recovery_test

import (
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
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

// A mirror that is too large pauses for ten times the duration of each scan, so rests would count elevenfold.
func TestScansOfATooLargeMirrorDoNotRest(t *testing.T) {
	t.Parallel()
	RunVirtual(t, "in a fleet", func(t *testing.T) {
		r, node := openBesideSlowCommands(t, 30)
		revoked := openMirror(t, node, "revoked", mirror.Config[string]{MaxBytes: 16 << 10})
		setAll(t, r.client(false), time.Minute, Numbered("revoked:", 1000)...)
		Eventually(t, "the overflow", func() bool { return errors.Is(revoked.Stats().Err, mirror.ErrTooLarge) })

		time.Sleep(2 * time.Minute)
		if n, err := revoked.Len(t.Context()); n != 0 || err != nil {
			t.Errorf("a minute after the keys have expired, Len returns %d, %v", n, err)
		}
		if gap := r.shards[0].scanGap(); gap > 5*slowCommand {
			t.Errorf("a scan has rested for %v", gap)
		}
	})
}
