package nearcachetest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

func loadKey(_ context.Context, key string) (string, error) { return key, nil }

func deletionIsPending(t testing.TB, cache *nearcache.Cache[string], key string) {
	t.Helper()
	if err := cache.Delete(context.Background(), key); !errors.Is(err, nearcache.ErrPending) {
		t.Errorf("Delete(%q) = %v, want ErrPending", key, err)
	}
}

// passesSoon runs a user's test with its cleanups. It needs virtual time.
func passesSoon(t *testing.T, test func(testing.TB)) {
	t.Helper()
	began := time.Now()
	if report := record(t, test); report != "" {
		t.Error(report)
	}
	if took := time.Since(began); took > 10*time.Second {
		t.Errorf("the test took %v", took)
	}
}

func TestATestMayEndDuringAnOutage(t *testing.T) {
	t.Parallel()
	const all = nearcachetest.Links | nearcachetest.Data
	for name, begin := range map[string]func(*nearcachetest.Faults){
		"stalled commands": func(f *nearcachetest.Faults) { f.Stall(all, nearcachetest.ToServer) },
		"stalled replies":  func(f *nearcachetest.Faults) { f.Stall(all, nearcachetest.ToClient) },
		"refused": func(f *nearcachetest.Faults) {
			f.RefuseConnections()
			f.RefuseLinks()
			f.Cut(all)
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				redis, faults := nearcachetest.NewRedis(t), nearcachetest.NewFaults(t)
				options := nearcache.Options{Prefixes: []string{"k:"}}
				options.Redis.DialCtxFn = faults.Dial
				other := newStrings(t, redis.NewClient(t, options), loadKey)
				// The outage outlasts the inner test's client, and the body of this test.
				// AssertNotStalerThan relies on that, because it makes its last reads in a cleanup.
				t.Cleanup(func() { deletionIsPending(t, other, "2") })

				passesSoon(t, func(t testing.TB) {
					cache := newStrings(t, redis.NewClient(t, options), loadKey)
					begin(faults)
					deletionIsPending(t, cache, "1")
				})
			})
		})
	}
}

func TestATestMayEndDuringAnOutageOfTheBus(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		passesSoon(t, func(t testing.TB) {
			network := broadcast.NewNetwork(broadcast.NetworkOptions{})
			cache := newStrings(t, nearcachetest.NewClientOn(t, network, nearcache.Options{}), loadKey)
			nearcachetest.NewClientOn(t, network, nearcache.Options{}) // an idle node, which closes first
			network.Disconnect()
			deletionIsPending(t, cache, "1")
		})
	})
}
