package main

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// A mirrorAudit is a node with StaleLimit whose mirror holds one key, on an in-memory Redis.
type mirrorAudit struct {
	*node
	t      *testing.T
	server *harness.Memory
	oracle *oracle.Oracle
}

const (
	listingPage = 1 // reads the mirror with All
	auditedPage = 3 // reads auditedKey with Get
)

var auditedKey = mirrored.first() + auditedPage

// An emptyCache is the other input of a page. It does not ask Redis, so only the mirror delays the page.
type emptyCache struct{ cache }

func (emptyCache) GetMany(context.Context, []string, ...nearcache.ReadOption) (map[string]*item, error) {
	return map[string]*item{}, nil
}

func startMirrorAudit(t *testing.T) *mirrorAudit {
	a := &mirrorAudit{
		node: &node{nodeConfig: nodeConfig{StaleLimit: time.Minute}},
		t:    t, server: harness.StartMemory(t), oracle: oracle.New(oracle.Options{Keys: keyCount, Nodes: 1}),
	}
	write, _ := a.oracle.Begin(oracle.Outside, auditedKey, oracle.Change{})
	a.do("SET", fullNames[auditedKey], string(rig.Encode(auditedKey, write.Version())))
	write.Acknowledged()

	options := harness.OptionsFor(a.server)
	options.Prefixes = []string{keySpace}
	a.client = harness.Open(t, options)
	a.caches[plain] = emptyCache{}
	harness.Check(t, a.openViews(t.Context(), []class{plain}))
	a.calm.Store(true)
	return a
}

func (a *mirrorAudit) do(command string, args ...string) {
	_, err := a.server.Server.Do(command, args...)
	harness.Check(a.t, err)
}

// removeAndFence deletes the key, and returns the jury for the reads after a later fence.
func (a *mirrorAudit) removeAndFence() jury {
	write, _ := a.oracle.Begin(oracle.Outside, auditedKey, oracle.Change{Absent: true})
	a.do("DEL", fullNames[auditedKey])
	write.Acknowledged()
	time.Sleep(time.Millisecond) // the oracle does not order equal instants
	fenced, err := a.fence(harness.Bounded(a.t))
	harness.Check(a.t, err)
	return fencedJury(a.oracle, a.node, fenced)
}

// stallRescan is removeAndFence with a lost push. Redis answers the mirror only after a read has timed out.
func (a *mirrorAudit) stallRescan() jury {
	healed := time.Now().Add(3 * nearcache.DefaultRemoteTimeout)
	a.server.Observe(func(command []string) {
		if command[0] == "GET" || command[0] == "MGET" {
			time.Sleep(time.Until(healed))
		}
	})
	a.server.Cut(memory.Links)
	return a.removeAndFence()
}

// auditedReads are the ways in which an audit reads a mirror.
var auditedReads = map[string]func(context.Context, *node, jury) error{
	"All":           func(ctx context.Context, n *node, j jury) error { return n.readListing(ctx, j) },
	"Get":           func(ctx context.Context, n *node, j jury) error { return n.readMirrored(ctx, auditedKey, j) },
	"Watch":         func(ctx context.Context, n *node, j jury) error { return n.auditWatcher(ctx, j) },
	"page over All": func(ctx context.Context, n *node, j jury) error { return n.readPage(ctx, listingPage, j) },
	"page over Get": func(ctx context.Context, n *node, j jury) error { return n.readPage(ctx, auditedPage, j) },
}

func TestAuditExcusesOnlyAnswersUnderStaleLimit(t *testing.T) {
	for situation, c := range map[string]struct {
		prepare    func(*mirrorAudit) jury
		violations uint64
	}{
		"marked stale": {(*mirrorAudit).stallRescan, 0},
		"marked stale, past the limit": {func(a *mirrorAudit) jury {
			a.StaleLimit = time.Millisecond // the mirror keeps its own
			return a.stallRescan()
		}, 1},
		"marked stale, outside an audit": {func(a *mirrorAudit) jury {
			a.calm.Store(false)
			return a.stallRescan()
		}, 1},
		"stale without a mark": {func(a *mirrorAudit) jury {
			a.server.DropPushes(true)
			return a.removeAndFence()
		}, 1},
	} {
		for name, read := range auditedReads {
			harness.RunVirtual(t, situation+"/"+name, func(t *testing.T) {
				a := startMirrorAudit(t)
				j := c.prepare(a)
				harness.Check(t, rig.Retry(t.Context(), func() error { return read(t.Context(), a.node, j) }))
				if counts := a.oracle.Counts(); counts.Reads == 0 || counts.Violations[oracle.StaleFill] != c.violations {
					t.Errorf("%+v; want %d violations", counts, c.violations)
				}
			})
		}
	}
}
