package recipes

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

const replicaLag = 2 * time.Second

// A replicatedTable has rows that are all "Ada" until one commit changes them to "Grace".
type replicatedTable struct {
	mu        sync.Mutex
	committed time.Time
	broken    bool
	onPrimary int // queries
}

func (db *replicatedTable) change(do func()) {
	db.mu.Lock()
	defer db.mu.Unlock()
	do()
}

func (db *replicatedTable) query(primary bool) (string, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.broken {
		return "", errors.New("the database is down")
	}
	if primary {
		db.onPrimary++
	}
	if !db.committed.IsZero() && (primary || time.Since(db.committed) >= replicaLag) {
		return "Grace", nil
	}
	return "Ada", nil
}

// A sparingNode follows the recipe.
type sparingNode struct {
	SparingReader[string, string]
	db     *replicatedTable
	faults *nearcachetest.Faults
}

func newSparingNode(t *testing.T, redis *nearcachetest.Redis, db *replicatedTable, perSecond int) *sparingNode {
	n := &sparingNode{db: db, faults: nearcachetest.NewFaults(t)}
	n.Limit = rate.NewLimiter(rate.Limit(perSecond), perSecond)
	n.Load = func(ctx context.Context, _ string) (string, error) { return db.query(nearcache.NeedsPrimary(ctx)) }
	n.LoadReplica = func(context.Context, string) (string, error) { return db.query(false) }
	var options nearcache.Options
	options.Redis.DialCtxFn = n.faults.Dial
	n.Client = redis.NewClient(t, options)
	var err error
	n.Cache, err = nearcache.New(n.Client, nearcache.Config[string]{
		Prefix: "name:", Load: n.Load, SourceLag: 2 * replicaLag, FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
	})
	check(t, err)
	return n
}

func (n *sparingNode) expect(t *testing.T, want, id string) {
	t.Helper()
	if name, err := n.Get(t.Context(), id); name != want || err != nil {
		t.Fatalf("user %s is %q, %v; want %q", id, name, err, want)
	}
}

func (n *sparingNode) rename(t *testing.T, id string) {
	t.Helper()
	n.db.change(func() { n.db.committed = time.Now() })
	check(t, n.Cache.Invalidate(t.Context(), id))
}

func (n *sparingNode) disconnect() {
	n.faults.RefuseConnections()
	n.faults.Cut(nearcachetest.Links | nearcachetest.Data)
}

func (n *sparingNode) hang() {
	n.faults.Stall(nearcachetest.Links|nearcachetest.Data, nearcachetest.ToServer|nearcachetest.ToClient)
}

// outageNoticed is long enough for a node to notice the start or the end of an outage.
const outageNoticed = 5 * time.Second

func TestSparingReaderLimitsThePrimaryDuringAnOutage(t *testing.T) {
	faults := map[string]func(*sparingNode){"down": (*sparingNode).disconnect, "hanging": (*sparingNode).hang}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				const limit = 10
				db := new(replicatedTable)
				node := newSparingNode(t, nearcachetest.NewRedis(t), db, limit)
				fault(node)
				time.Sleep(outageNoticed)
				for id := range 10 * limit {
					node.expect(t, "Ada", strconv.Itoa(id))
				}
				if db.onPrimary != limit {
					t.Errorf("the primary got %d queries, want %d", db.onPrimary, limit)
				}
			})
		})
	}
}

func TestSparingReaderHasNoLimitWhileRedisIsHealthy(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		node := newSparingNode(t, nearcachetest.NewRedis(t), new(replicatedTable), 0)
		node.rename(t, "1")
		node.expect(t, "Grace", "1")
	})
}

// readerOfOldRow returns a disconnected node that has just read user 1 from the replica, before the rename reaches it.
func readerOfOldRow(t *testing.T) *sparingNode {
	redis, db := nearcachetest.NewRedis(t), new(replicatedTable)
	writer, reader := newSparingNode(t, redis, db, 0), newSparingNode(t, redis, db, 0)
	reader.disconnect()
	time.Sleep(outageNoticed)
	writer.rename(t, "1")
	time.Sleep(replicaLag * 3 / 4)
	reader.expect(t, "Ada", "1")
	return reader
}

func TestSparingReaderLetsNoOldRowOutlastTheLag(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		reader := readerOfOldRow(t)
		time.Sleep(time.Until(reader.db.committed.Add(replicaLag)))
		reader.expect(t, "Grace", "1")
	})
}

func TestSparingReaderLeavesNoOldRowToFailSafe(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		reader := readerOfOldRow(t)
		reader.faults.Heal()
		time.Sleep(outageNoticed)
		reader.db.change(func() { reader.db.broken = true })
		if name, err := reader.Cache.Get(t.Context(), "1"); err == nil {
			t.Errorf("the read returns %q, want the database's error", name)
		}
	})
}

func TestSparingReaderLeavesNoOldRowToUpdate(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		redis, db := nearcachetest.NewRedis(t), new(replicatedTable)
		writer, node := newSparingNode(t, redis, db, 0), newSparingNode(t, redis, db, 0)
		node.faults.RefuseLinks() // the node is not ready, but can still write to Redis
		node.faults.Cut(nearcachetest.Links)
		time.Sleep(outageNoticed)
		writer.rename(t, "1")
		node.expect(t, "Ada", "1")

		addTitle := func(name string, _ bool) (string, error) { return "Dr " + name, nil }
		if name, err := node.Cache.Update(t.Context(), "1", addTitle); name != "Dr Grace" || err != nil {
			t.Errorf("Update returns %q, %v; want the primary's row with a title", name, err)
		}
	})
}
