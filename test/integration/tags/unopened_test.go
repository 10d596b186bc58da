package tags_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// These tests cover a job that invalidates several keys, and has opened no cache.

func TestBatchOfNoOpenCacheLooksOnceForEachPrefix(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		job := Open(t, OptionsFor(server))
		before := Calls(t, server, "pttl")
		Check(t, job.Invalidate(t.Context(), Numbered(Prefix+"users:", 2000)...))
		if looks := Calls(t, server, "pttl") - before; looks != 2 {
			t.Errorf("%d PTTLs, want one for %q and one for %q", looks, Prefix, Prefix+"users:")
		}
	})
}

// Without tracking, L1 keeps a generation that Redis has evicted, and so still finds the items.
func TestBatchReachesTheItemsOfAnUnopenedTaggedCache(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ requiresBus, evicts bool }{
		"tracking":                        {},
		"tracking, an evicted generation": {evicts: true},
		"a bus":                           {requiresBus: true},
		"a bus, an evicted generation":    {requiresBus: true, evicts: true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server, network := StartMemory(t), broadcast.NewNetwork(broadcast.NetworkOptions{})
			open := func() *nearcache.Client {
				options := OptionsFor(server)
				if c.requiresBus {
					bus, err := broadcast.New(broadcast.Options{Transport: network.Transport(), Logger: new(Logs).Logger()})
					Check(t, err)
					t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
					options.Tracking, options.Bus = nearcache.RequireBus, bus
				}
				return Open(t, options)
			}
			source := new(Versions)
			users := NewTagged(t, open(), nearcache.Config[string]{Load: source.Load, TTL: time.Hour})
			job := open()
			read := func() map[string]string {
				time.Sleep(time.Second)
				found, err := users.GetMany(t.Context(), []string{"7/1", "7/2"})
				Check(t, err)
				return found
			}
			read()
			old := read()
			if c.evicts {
				if _, exists := StoredBytes(t, server, Prefix+"tag:*"); !exists {
					t.Fatal("the generation has another key")
				}
				server.Server.Evict(Prefix + "tag:*")
			}
			source.Now.Add(1)
			Check(t, job.Invalidate(t.Context(), Prefix+"7/1", Prefix+"7/2"))
			for key, value := range read() {
				if value == old[key] {
					t.Errorf("%s is still %q", key, value)
				}
			}
		})
	}
}
