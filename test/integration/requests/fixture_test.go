package requests_test

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"
	"go.opentelemetry.io/otel/baggage"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const (
	queryTime = 100 * time.Millisecond
	patience  = queryTime / 10 // of a caller that gives up
)

type (
	tenantKey struct{}
	txKey     struct{}
	loggerKey struct{}
	driverKey struct{} // no reader has it
)

// A framework makes the context of a request. After end, the request's memory belongs to another tenant.
type framework func(t *testing.T, tenant string) (ctx context.Context, end func())

var frameworks = map[string]framework{
	"immutable": func(_ *testing.T, tenant string) (context.Context, func()) { return asTenant(tenant), func() {} },
	"reused string": func(_ *testing.T, tenant string) (context.Context, func()) {
		buffer := []byte(tenant)
		return asTenant(rueidis.BinaryString(buffer)), func() { copy(buffer, "X") }
	},
	"pooled context": func(t *testing.T, tenant string) (context.Context, func()) {
		ctx := &pooledContext{t: t, request: asTenant(tenant)}
		return ctx, func() { ctx.recycled.Store(true) }
	},
	"baggage": func(t *testing.T, tenant string) (context.Context, func()) {
		bag, err := baggage.Parse("region=eu,tenant=" + tenant)
		Check(t, err)
		return baggage.ContextWithBaggage(context.Background(), bag), func() {}
	},
	"transaction": inTransaction,
}

func asTenant(tenant string) context.Context {
	return context.WithValue(context.Background(), tenantKey{}, tenant)
}

// A pooledContext fails the test if anything uses it after its request.
type pooledContext struct {
	t        *testing.T
	request  context.Context
	recycled atomic.Bool
}

func (c *pooledContext) current() context.Context {
	if c.recycled.Load() {
		c.t.Errorf("a context was used after its request:\n%s", debug.Stack())
	}
	return c.request
}

func (c *pooledContext) Deadline() (time.Time, bool) { return c.current().Deadline() }
func (c *pooledContext) Done() <-chan struct{}       { return c.current().Done() }
func (c *pooledContext) Err() error                  { return c.current().Err() }
func (c *pooledContext) Value(key any) any           { return c.current().Value(key) }

// A tx fails the test if it is used after its end, or by two goroutines at once.
type tx struct {
	t      *testing.T
	tenant string
	busy   atomic.Bool
}

func inTransaction(t *testing.T, tenant string) (context.Context, func()) {
	x := &tx{t: t, tenant: tenant}
	return context.WithValue(context.Background(), txKey{}, x), func() { _ = x.Rollback() }
}

func (x *tx) acquire() {
	if x.busy.Swap(true) {
		x.t.Error("the transaction is busy or has ended")
	}
}

func (x *tx) Rollback() error {
	x.acquire()
	return nil
}

func (x *tx) query(ctx context.Context) (tenant string, err error) {
	x.acquire()
	defer x.busy.Store(false)
	return x.tenant, background.Pause(ctx, queryTime)
}

// A database returns the tenant of the query and its own version for each key.
type database struct{ queries, version atomic.Int64 }

func (d *database) load(ctx context.Context, _ string) (tenant string, err error) {
	d.queries.Add(1)
	if x, ok := ctx.Value(txKey{}).(*tx); ok {
		tenant, err = x.query(ctx)
	} else {
		err = background.Pause(ctx, queryTime)
		tenant, _ = ctx.Value(tenantKey{}).(string)
		tenant += baggage.FromContext(ctx).Member("tenant").Value()
	}
	_, _ = ctx.Value(loggerKey{}), ctx.Value(driverKey{})
	return fmt.Sprint(tenant, d.version.Load()), err
}

func (d *database) loadMany(ctx context.Context, keys []string) (map[string]string, error) {
	row, err := d.load(ctx, "")
	if err != nil {
		return nil, err
	}
	rows := make(map[string]string)
	for _, key := range keys {
		rows[key] = row
	}
	return rows, nil
}

type getter interface {
	Get(context.Context, string, ...nearcache.ReadOption) (string, error)
}

// want reads a key, whose first letter is its tenant, in a request of its own.
func (f framework) want(t *testing.T, cache getter, key, expected string) {
	t.Helper()
	ctx, end := f(t, key[:1])
	defer end()
	if got, err := cache.Get(ctx, key); got != expected || err != nil {
		t.Errorf("%s is %q, %v; want %q", key, got, err, expected)
	}
}

// giveUp starts a read, and ends its request before a query can finish.
func (f framework) giveUp(t *testing.T, cache getter, key string) {
	t.Helper()
	ctx, end := f(t, key[:1])
	defer end()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	began := time.Now()
	if _, err := cache.Get(ctx, key); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) > patience {
		t.Errorf("a read that gave up returned %v after %v", err, time.Since(began))
	}
}

func onFrameworks(t *testing.T, test func(t *testing.T, f framework, server *Memory, db *database)) {
	for name, f := range frameworks {
		RunVirtual(t, name, func(t *testing.T) { test(t, f, StartMemory(t), new(database)) })
	}
}

func newNode(t *testing.T, server *Memory, config nearcache.Config[string]) *nearcache.Cache[string] {
	return NewCache(t, Open(t, OptionsFor(server)), config)
}
