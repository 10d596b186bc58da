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

func (db *replicatedTable) query(primary bool, ids []string) (map[string]string, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.broken {
		return nil, errors.New("the database is down")
	}
	if primary {
		db.onPrimary++
	}
	name := "Ada"
	if !db.committed.IsZero() && (primary || time.Since(db.committed) >= replicaLag) {
		name = "Grace"
	}
	rows := make(map[string]string)
	for _, id := range ids {
		rows[id] = name
	}
	return rows, nil
}

// A sparingNode follows the recipe.
type sparingNode struct {
	db     *replicatedTable
	faults *nearcachetest.Faults
	client *nearcache.Client
	names  *nearcache.Cache[string]
	limit  *rate.Limiter
}

func newSparingNode(t *testing.T, redis *nearcachetest.Redis, db *replicatedTable, perSecond int) *sparingNode {
	limit := rate.NewLimiter(rate.Limit(perSecond), perSecond)
	n := &sparingNode{db: db, faults: nearcachetest.NewFaults(t), limit: limit}
	var options nearcache.Options
	options.Redis.DialCtxFn = n.faults.Dial
	n.client = redis.NewClient(t, options)
	var err error
	n.names, err = nearcache.New(n.client, nearcache.Config[string]{
		Prefix: "name:", LoadMany: n.load, SourceLag: 2 * replicaLag, FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
	})
	check(t, err)
	return n
}

func (n *sparingNode) load(ctx context.Context, ids []string) (map[string]string, error) {
	return n.db.query(nearcache.NeedsPrimary(ctx), ids)
}

func (n *sparingNode) loadOrOverflow(ctx context.Context, ids []string) (map[string]string, error) {
	if SparePrimary(ctx, n.client, n.limit, ids...) {
		return n.db.query(false, ids)
	}
	return n.load(ctx, ids)
}

func (n *sparingNode) expect(t *testing.T, want string, ids ...string) {
	t.Helper()
	names, err := n.names.GetManyFunc(t.Context(), ids, n.loadOrOverflow)
	check(t, err)
	for _, id := range ids {
		if names[id] != want {
			t.Fatalf("user %s is %q, want %q", id, names[id], want)
		}
	}
}

func (n *sparingNode) rename(t *testing.T, ids ...string) {
	t.Helper()
	n.db.change(func() { n.db.committed = time.Now() })
	for _, id := range ids {
		check(t, n.names.Invalidate(t.Context(), id))
	}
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

func TestSparePrimaryLimitsThePrimaryDuringAnOutage(t *testing.T) {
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

func TestSparePrimaryHasNoLimitWhileRedisIsHealthy(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		node := newSparingNode(t, nearcachetest.NewRedis(t), new(replicatedTable), 0)
		node.rename(t, "1")
		node.expect(t, "Grace", "1")
	})
}

func TestSparePrimaryLetsNoOldRowOutlastTheLag(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		redis, db := nearcachetest.NewRedis(t), new(replicatedTable)
		writer, reader := newSparingNode(t, redis, db, 0), newSparingNode(t, redis, db, 0)
		reader.disconnect()
		time.Sleep(outageNoticed)
		writer.rename(t, "1", "2")
		time.Sleep(replicaLag * 3 / 4)
		reader.expect(t, "Ada", "1", "2")
		time.Sleep(time.Until(db.committed.Add(replicaLag)))
		reader.expect(t, "Grace", "1", "2")
	})
}

func TestSparePrimaryLeavesNoOldRowToFailSafe(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		redis, db := nearcachetest.NewRedis(t), new(replicatedTable)
		writer, reader := newSparingNode(t, redis, db, 0), newSparingNode(t, redis, db, 0)
		reader.disconnect()
		time.Sleep(outageNoticed)
		writer.rename(t, "1")
		time.Sleep(replicaLag * 3 / 4)
		reader.expect(t, "Ada", "1")

		reader.faults.Heal()
		time.Sleep(outageNoticed)
		db.change(func() { db.broken = true })
		if name, err := reader.names.Get(t.Context(), "1"); err == nil {
			t.Errorf("the read returns %q, want the database's error", name)
		}
	})
}
