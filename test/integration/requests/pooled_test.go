package requests_test

import (
	"context"
	"crypto/tls"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// callsToRedis returns calls that each wait for Redis.
func callsToRedis(t *testing.T, options nearcache.Options) map[string]func(context.Context) error {
	client, config := Open(t, options), nearcache.Config[string]{Load: new(database).load}
	if options.Tracking == nearcache.RequireTracking {
		config.SourceLag = time.Second // writes then also send tombstones
	}
	cache := NewCache(t, client, config)
	config.Name, config.Prefix, config.Codec, config.SourceLag = "tagged", Prefix+"t:", nearcache.String(), 0
	tagged, err := nearcache.NewTagged(client, config, func(key string) []string { return []string{key} })
	Check(t, err)
	keep := func(current string, _ bool) (string, error) { return current, nil }
	items, keys := map[string]string{"k": "v", "l": "v"}, []string{"k", "l"}
	cold := slices.Values([]string{"w"})
	return map[string]func(context.Context) error{
		"Get":           func(ctx context.Context) error { _, err := cache.Get(ctx, "g"); return err },
		"GetMany":       func(ctx context.Context) error { _, err := cache.GetMany(ctx, []string{"h", "i"}); return err },
		"Set":           func(ctx context.Context) error { return cache.Set(ctx, "k", "v") },
		"SetMany":       func(ctx context.Context) error { return cache.SetMany(ctx, items) },
		"Update":        func(ctx context.Context) error { _, err := cache.Update(ctx, "u", keep); return err },
		"Touch":         func(ctx context.Context) error { return cache.Touch(ctx, "k") },
		"Delete":        func(ctx context.Context) error { return cache.Delete(ctx, "k") },
		"DeleteMany":    func(ctx context.Context) error { return cache.DeleteMany(ctx, keys) },
		"Warm":          func(ctx context.Context) error { return cache.Warm(ctx, cold, nearcache.BulkOptions{}) },
		"Explain":       func(ctx context.Context) error { return cache.Explain(ctx, "k").Remote.Err },
		"tagged Get":    func(ctx context.Context) error { _, err := tagged.Get(ctx, "g"); return err },
		"tagged Set":    func(ctx context.Context) error { return tagged.Set(ctx, "s", "v") },
		"tagged Delete": func(ctx context.Context) error { return tagged.Delete(ctx, "d") },
		"InvalidateTag": func(ctx context.Context) error { return tagged.InvalidateTag(ctx, "tag") },
	}
}

// Commands and dials go on after their caller has given up. They must not use its context, which may be pooled.
func TestSlowRedisLeavesTheContextAlone(t *testing.T) {
	const slow = 5 * patience
	faults := map[string]func(route *memory.Route, dialTime *atomic.Int64){
		"slow replies": func(route *memory.Route, _ *atomic.Int64) { route.SetLatency(slow) },
		"slow handshakes": func(route *memory.Route, _ *atomic.Int64) {
			route.Cut(memory.Data)
			route.SetLatency(slow)
		},
		"slow dials": func(route *memory.Route, dialTime *atomic.Int64) {
			route.Cut(memory.Data)
			dialTime.Store(int64(slow))
		},
		"slow dials, also for tracking": func(route *memory.Route, dialTime *atomic.Int64) {
			route.Cut(memory.All)
			dialTime.Store(int64(slow))
		},
	}
	modes := map[string]nearcache.TrackingPolicy{
		"BCAST":   nearcache.RequireTracking,
		"per key": nearcache.RequireKeyTracking,
	}
	for faultName, fault := range faults {
		for modeName, mode := range modes {
			RunVirtual(t, faultName+", "+modeName, func(t *testing.T) {
				server := StartMemory(t)
				route, options := server.Server.NewRoute(), OptionsFor(server)
				var dialTime atomic.Int64
				options.Tracking = mode
				options.Redis.DialCtxFn = func(ctx context.Context, _ string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
					time.Sleep(time.Duration(dialTime.Load()))
					_ = ctx.Value(driverKey{}) // net.Dialer looks for a trace
					return route.Dial()
				}
				for name, call := range callsToRedis(t, options) {
					fault(route, &dialTime)
					time.Sleep(time.Millisecond) // the client notices the closed connections
					request, cancel := context.WithTimeout(t.Context(), patience)
					ctx := &pooledContext{t: t, request: request}
					if call(ctx) == nil {
						t.Errorf("%s did not wait for Redis", name)
					}
					cancel()
					ctx.recycled.Store(true)
					time.Sleep(2 * slow)
					route.SetLatency(0)
					dialTime.Store(0)
					time.Sleep(10 * time.Second)
				}
			})
		}
	}
}

// An announcement goes on after its caller has left, too.
func TestAnnouncementsLeaveTheContextAlone(t *testing.T) {
	modes := map[string]nearcache.TrackingPolicy{"Degrade": nearcache.Degrade, "RequireBus": nearcache.RequireBus}
	for name, mode := range modes {
		RunVirtual(t, name, func(t *testing.T) {
			network := broadcast.NewNetwork(broadcast.NetworkOptions{})
			bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
			Check(t, err)
			t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
			options := OptionsFor(StartMemory(t))
			options.Tracking, options.Bus = mode, bus
			for _, call := range callsToRedis(t, options) {
				for _, timeout := range []time.Duration{0, patience} {
					if timeout > 0 {
						network.Disconnect()
					}
					request, cancel := context.WithTimeout(t.Context(), timeout)
					ctx := &pooledContext{t: t, request: request}
					_ = call(ctx)
					ctx.recycled.Store(true) // any later use fails the test
					cancel()
					network.Connect()
					time.Sleep(5 * time.Second)
				}
			}
		})
	}
}
