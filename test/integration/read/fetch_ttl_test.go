package read_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// Readers that arrive right after a batch would otherwise fetch and decode its values again.
func TestGetManyFillsL1BeforeItReturns(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		keys := Numbered("k", 20)
		SetAll(t, server, Numbered(Prefix+"k", len(keys)), func(int) string { return "v" })
		client := Open(t, OptionsFor(server))
		cache := StringCache(t, client, nil)
		for range 2 {
			_, err := cache.GetMany(t.Context(), keys)
			Check(t, err)
		}
		if fetched := StatsOf(client).RemoteHits; fetched != uint64(len(keys)) {
			t.Errorf("%d values were fetched for %d keys", fetched, len(keys))
		}
	})
}

func TestGetManyAsksNoTypeOfAbsentKeys(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		cache := StringCache(t, Open(t, OptionsFor(server)), nil)
		items, err := cache.GetMany(t.Context(), Numbered("k", 20))
		if types := Calls(t, server, "type"); err != nil || len(items) > 0 || types > 0 {
			t.Errorf("%v, %v after %d TYPE commands", items, err, types)
		}
	})
}

// A key expires and is loaded again between the two commands of a fetch. Nobody announces that on a bus.
func TestExpiredValueDoesNotGetTheNextTTL(t *testing.T) {
	modes := map[string]func(*testing.T, *nearcache.Options){
		"tracking": func(*testing.T, *nearcache.Options) {},
		"bus": func(t *testing.T, options *nearcache.Options) {
			network := broadcast.NewNetwork(broadcast.NetworkOptions{})
			bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
			Check(t, err)
			t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
			options.Tracking, options.Bus = nearcache.RequireBus, bus
		},
	}
	reads := map[string]func(*testing.T, *nearcache.Cache[string]){
		"Get": func(t *testing.T, cache *nearcache.Cache[string]) { Get(t, cache, "k") },
		"GetMany": func(t *testing.T, cache *nearcache.Cache[string]) {
			_, err := cache.GetMany(t.Context(), []string{"k", "other"})
			Check(t, err)
		},
	}
	for mode, configure := range modes {
		for method, read := range reads {
			RunVirtual(t, mode+"/"+method, func(t *testing.T) {
				server := StartMemory(t)
				options := OptionsFor(server)
				configure(t, &options)
				cache := StringCache(t, Open(t, options), nil)
				time.Sleep(time.Minute) // the node has joined its bus
				server.Do(t, "SET", Prefix+"k", "old", "PX", "50")
				var commands atomic.Int64
				server.Observe(func(command []string) {
					if slices.Contains(command, Prefix+"k") && commands.Add(1) == 2 {
						time.Sleep(50 * time.Millisecond)
						server.Do(t, "SET", Prefix+"k", "new", "PX", "60000")
					}
				})
				read(t, cache)
				time.Sleep(2 * time.Second)
				Want(t, cache, "k", "new")
			})
		}
	}
}
