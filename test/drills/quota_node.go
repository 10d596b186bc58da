package main

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A nodePlan says how a node reads, and what share of its limit it uses while it is warm.
type nodePlan struct {
	way  *readWay
	busy float64
}

func plansOf(ways []*readWay, busy float64) []nodePlan {
	return lists.Map(ways, func(way *readWay) nodePlan { return nodePlan{way: way, busy: busy} })
}

// A limitedNode is an instance that serves pages under a CPU limit, with the drill's records about it.
type limitedNode struct {
	*instance
	nodePlan
	cores float64 // the limit

	write       func(ctx context.Context, item int) error // tells the cache that a row has changed
	closeWriter func(context.Context) error

	// floors has each item's latest change that every new read must see, in Unix nanoseconds.
	floors [pageItems]atomic.Int64

	mu      sync.Mutex
	answers []answer
	stale   string // the first read beyond the staleness bound
	trouble error  // the first call that the instance could not serve
}

// An answer is the end of one request.
type answer struct {
	sent   time.Time
	took   time.Duration
	failed bool
}

// startNode starts an instance and its writer, and fills the cache.
func (d *quotaDrill) startNode(ctx context.Context, plan nodePlan, request drillRequest) (_ *limitedNode, err error) {
	way := plan.way
	config := pageConfig{Service: d.serviceConfig(way.name)}
	n := &limitedNode{nodePlan: plan, closeWriter: func(context.Context) error { return nil }}
	defer func() {
		if err != nil {
			n.close()
		}
	}()
	if way.overwritten {
		n.write = func(ctx context.Context, item int) error { return d.store(ctx, way, item) }
		err = d.store(ctx, way, numbers(0, pageItems)...)
	} else {
		err = n.openWriter(ctx, config)
	}
	if err != nil {
		return nil, err
	}
	config.Traced, config.Distance = request.Quota.Traced, request.Quota.Distance
	if folder := request.Quota.Profiles; folder != "" {
		config.Profile = filepath.Join(folder, request.Event+"-"+way.name+".pprof")
	}
	if n.instance, err = startInstance(ctx, "pages.Open", config); err != nil {
		return nil, err
	}
	return n, n.service.Call("pages.Warm", true, nil)
}

// openWriter opens the node's cache in this process too.
func (n *limitedNode) openWriter(ctx context.Context, config pageConfig) error {
	writer, err := n.way.open(ctx, newPageService(n.way, config))
	if err != nil {
		return err
	}
	n.write = func(ctx context.Context, item int) error { return writer.invalidate(ctx, strconv.Itoa(item)) }
	n.closeWriter = writer.close
	return nil
}

func (n *limitedNode) close() {
	if n.instance != nil {
		n.kill()
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeDeadline)
	defer cancel()
	_ = n.closeWriter(ctx) // its pending invalidations no longer matter
}

// changeItems changes a few rows a second. The writes do not overlap, so that an older one cannot win.
func (n *limitedNode) changeItems(ctx context.Context, seed uint64) {
	popular := rand.NewZipf(rand.New(rand.NewPCG(seed, 2)), 1.01, 20, pageItems-1)
	for background.Pause(ctx, itemWrites) == nil {
		item, changed := int(popular.Uint64()), time.Now().UnixNano()
		if n.write(ctx, item) == nil { // a write that fails promises nothing
			time.AfterFunc(nearcache.DefaultMaxStaleness, func() { n.floors[item].Store(changed) })
		}
	}
}

// request asks for one page, and records the answer. Changes from before lostAt do not bind it.
func (n *limitedNode) request(items []int, lostAt *atomic.Int64) {
	floors := lists.Map(items, func(item int) int64 { return n.floors[item].Load() })
	sent := time.Now()
	var page pageReply
	err := n.service.Call("pages.Read", items, &page)
	took := time.Since(sent)

	n.mu.Lock()
	defer n.mu.Unlock()
	n.trouble = cmp.Or(n.trouble, err)
	n.answers = append(n.answers, answer{sent: sent, took: took, failed: page.Failed})
	for i, readAt := range page.ReadAt {
		binds := floors[i] > lostAt.Load() && !n.way.failSafe
		if binds && readAt != 0 && readAt < floors[i] {
			missed := sent.Sub(time.Unix(0, floors[i]))
			n.stale = cmp.Or(n.stale, fmt.Sprintf("item %d lacks a change from %v before the request", items[i], missed))
		}
	}
}

// course sums up the requests from the beginning of the event until watch after its end.
func (n *limitedNode) course(began, ended time.Time, watch time.Duration) (*course, error) {
	c := courseOf(n.answers, began, ended, watch)
	c.Cores, c.Stale = n.cores, n.stale
	return c, cmp.Or(n.trouble, n.service.Call("pages.Report", true, &c.Report))
}
