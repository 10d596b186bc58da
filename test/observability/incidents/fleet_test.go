//go:build full

package incidents

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync"
	"time"

	prometheusclient "github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.opentelemetry.io/otel/exporters/prometheus"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

const (
	prefix = "shop:" // what Redis announces to the nodes
	items  = 100     // that are read
	ttl    = 10 * time.Second
)

// A fleet has a Redis, a database and two nodes to itself, and so whatever happens to it.
type fleet struct {
	redis    *redistest.Server
	database *database
	nodes    []*node
	deployed int // nodes since the beginning
}

// A node is what one process of a service has.
type node struct {
	name    string
	client  *nearcache.Client
	items   *nearcache.Cache[string]
	metrics http.Handler
	meter   *sdkmetric.MeterProvider
	log     journal
	stop    context.CancelFunc // ends the traffic
	traffic sync.WaitGroup
}

// A journal is the log of a node.
type journal struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (j *journal) Write(line []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.Write(line)
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.String()
}

// forget begins anew.
func (j *journal) forget() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.text.Reset()
}

func openFleet(ctx context.Context, of incident) (*fleet, error) {
	f := new(fleet)
	var err error
	if f.redis, err = redistest.Run(ctx, of.redis); err != nil {
		return nil, err
	}
	if f.database, err = startDatabase(); err != nil {
		return nil, errors.Join(err, f.close())
	}
	for range 2 {
		if err := f.deploy(ctx, of); err != nil {
			return nil, errors.Join(err, f.close())
		}
	}
	return f, nil
}

// deploy adds a node, with its traffic.
func (f *fleet) deploy(ctx context.Context, of incident) error {
	f.deployed++
	n, err := f.openNode(ctx, fmt.Sprintf("node-%d", f.deployed), of)
	if err != nil {
		return err
	}
	f.nodes = append(f.nodes, n)
	ctx, n.stop = context.WithCancel(ctx)
	n.work(ctx, f.database)
	return nil
}

func (f *fleet) openNode(ctx context.Context, name string, of incident) (*node, error) {
	registry := prometheusclient.NewRegistry()
	exporter, err := prometheus.New(prometheus.WithRegisterer(registry), prometheus.WithoutScopeInfo())
	if err != nil {
		return nil, err
	}
	n := &node{
		name:    name,
		metrics: promhttp.HandlerFor(registry, promhttp.HandlerOpts{EnableOpenMetrics: true}),
		meter:   sdkmetric.NewMeterProvider(sdkmetric.WithReader(exporter)),
	}
	if n.client, err = nearcache.Open(ctx, nearcache.Options{
		Redis:         f.redis.ClientOption(),
		Prefixes:      []string{prefix},
		Tracking:      of.tracking,
		RemoteTimeout: of.timeout,
		MeterProvider: n.meter,
		Logger:        slog.New(slog.NewJSONHandler(&n.log, nil)),
	}); err != nil {
		return nil, err
	}
	if n.items, err = nearcache.New(n.client, nearcache.Config[string]{
		Name: "items", Prefix: prefix + "item:", Load: f.database.load, TTL: ttl, Jitter: 0.5, DetachedRefresh: true, Shadow: of.shadow,
		FailSafe: of.failSafe,
	}); err != nil {
		return nil, errors.Join(err, n.client.Close(ctx))
	}
	return n, nil
}

// close ends a node. It does not wait for long until Redis takes what is left: in some incidents Redis never does.
func (n *node) close() {
	n.stop()
	n.traffic.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = n.client.Close(ctx)
	_ = n.meter.Shutdown(ctx)
}

func (f *fleet) close() error {
	for _, n := range f.nodes {
		n.close()
	}
	if f.database != nil {
		f.database.stop()
	}
	return f.redis.Close()
}

// work starts normal traffic, until ctx ends: readers who ask for some items more often than for others, and a writer who tells the cache.
func (n *node) work(ctx context.Context, d *database) {
	for range 2 {
		n.traffic.Go(func() {
			popular := rand.NewZipf(rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())), 1.2, 1, items-1) //nolint:gosec // no secret
			every(ctx, 10*time.Millisecond, func() { _, _ = n.items.Get(ctx, strconv.FormatUint(popular.Uint64(), 10)) })
		})
	}
	n.traffic.Go(func() {
		every(ctx, 500*time.Millisecond, func() {
			id := strconv.Itoa(rand.IntN(items)) //nolint:gosec // no secret
			d.change(id)
			_ = n.items.Delete(ctx, id)
		})
	})
}

func every(ctx context.Context, interval time.Duration, do func()) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			do()
		case <-ctx.Done():
			return
		}
	}
}

// told is what the nodes say of themselves: the logs, and what a probe is told.
func (f *fleet) told() string {
	var text bytes.Buffer
	for _, n := range f.nodes {
		fmt.Fprintln(&text, n.log.String())
		_ = json.NewEncoder(&text).Encode(n.client.Health())
	}
	return text.String()
}
