package outage_test

import (
	"context"
	"errors"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/serverless"
)

// openOnStreams opens a node whose L2 and bus are both at one address.
func openOnStreams(t *testing.T, address string) *nearcache.Client {
	t.Helper()
	options := OptionsAt(address)
	options.Redis.Dialer.Timeout, options.Redis.ConnWriteTimeout = Patience, Patience
	transport, err := broadcast.NewRedisStreams(broadcast.RedisStreamsOptions{RedisOptions: broadcast.RedisOptions{Client: options.Redis}})
	Check(t, err)
	options.Bus, err = broadcast.New(broadcast.Options{Transport: transport})
	Check(t, err)
	t.Cleanup(func() { Check(t, options.Bus.Close(context.Background())) })
	options.Tracking, options.MaxStaleness = nearcache.RequireBus, Lenient
	return Open(t, options)
}

func TestRequireBusOnAServerlessService(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T) *serverless.Proxy{
		"one server": func(t *testing.T) *serverless.Proxy {
			return serverless.Start(t, redistest.Start(t, redistest.Config{}).Addr())
		},
		"cluster mode": func(t *testing.T) *serverless.Proxy {
			node, err := redistest.RunLoneNode(t.Context())
			Check(t, err)
			t.Cleanup(func() { Check(t, node.Close()) })
			return serverless.StartCluster(t, node.Addr())
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			proxy, ctx := start(t), t.Context()
			_, err := nearcache.Open(ctx, OptionsAt(proxy.Addr()))
			if Mentions(t, err, "RequireBus"); !errors.Is(err, nearcache.ErrNoTracking) {
				t.Fatalf("Open with tracking: %v, want ErrNoTracking", err)
			}
			source := NewSource(map[string]string{"k": "loaded", "other": "loaded"})
			writer, reader := openOnStreams(t, proxy.Addr()), openOnStreams(t, proxy.Addr())
			writes, reads := StringCache(t, writer, source.Load), StringCache(t, reader, source.Load)
			Warm(t, reads, "k", "loaded")
			for _, step := range []struct {
				want  string
				write func() error
			}{
				{"set", func() error { return writes.Set(ctx, "k", "set") }},
				{"many", func() error { return writes.SetMany(ctx, map[string]string{"k": "many", "other": "many"}) }},
				{"many more", func() error {
					_, err := writes.Update(ctx, "k", func(old string, _ bool) (string, error) { return old + " more", nil })
					return err
				}},
				{"loaded", func() error { return writes.DeleteMany(ctx, []string{"k", "other"}) }},
				{"cleared", func() error {
					source.Set("k", "cleared")
					_, err := writes.Clear(ctx, nearcache.BulkOptions{})
					return err
				}},
			} {
				Check(t, step.write())
				Want(t, reads, "k", step.want, nearcache.Fresh())
				Warm(t, reads, "k", step.want)
			}
			if found, err := reads.GetMany(ctx, []string{"k", "other"}); err != nil || len(found) != 2 {
				t.Errorf("GetMany: %v, %v", found, err)
			}
			if health := reader.Health(); !health.Ready || health.Mode != nearcache.ModeBroadcast || health.Link.Server != proxy.Addr() {
				t.Errorf("Health: %+v", health)
			}
		})
	}
}

// The new primary has a write whose announcement preceded the reader's fetch from the former one.
func TestRequireBusDropsTheEntriesOfAFormerPrimary(t *testing.T) {
	t.Parallel()
	former, next := redistest.Start(t, redistest.Config{}), redistest.Start(t, redistest.Config{})
	former.Do(t, "SET", Prefix+"k", "old")
	next.Do(t, "SET", Prefix+"k", "new")
	name := redistest.StartName(t, former)
	options := OptionsFor(name)
	options.Bus, options.Tracking = newBus(t, broadcast.NewNetwork(broadcast.NetworkOptions{})), nearcache.RequireBus
	reads := StringCache(t, Open(t, options), nil)
	Warm(t, reads, "k", "old")
	name.Lead(next)
	Demote(t, former)
	Eventually(t, "a node that only hits reads the new primary", func() bool {
		value, _ := reads.Get(t.Context(), "k")
		return value == "new"
	})
}
