package client_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// Whatever waits for a frozen server, Close returns within RemoteTimeout after its context has ended.
func TestCloseKeepsItsDeadline(t *testing.T) {
	const limit = 200 * time.Millisecond
	for name, busy := range map[string]bool{"idle": false, "with a load, a write and a deletion": true} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			options := OptionsFor(server)
			options.Redis.PipelineMultiplex = 2
			client, err := nearcache.Open(t.Context(), options)
			Check(t, err)
			stop := NewCheckpoint(t)
			defer stop.Release()
			cache := StringCache(t, client, func(context.Context, string) (string, error) {
				stop.Pass()
				return "loaded", nil
			})
			for _, key := range Numbered("k", 100) { // opens every connection
				Want(t, cache, key, "loaded")
			}
			brief, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
			defer cancel()
			if busy {
				stop.Arm()
				Reading(brief, cache, "slow")
				Receive(t, "the loader runs", stop.Reached)
			}
			server.Freeze(memory.All)
			if busy {
				Mentions(t, cache.Set(brief, "a", "v"), "deadline")
				Mentions(t, cache.Delete(brief, "b"), "pending")
				time.Sleep(nearcache.DefaultRemoteTimeout) // the deletion fails, and is queued
			}
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			began := time.Now()
			err = client.Close(ctx)
			if took := time.Since(began); took > limit+nearcache.DefaultRemoteTimeout || !busy && took > limit {
				t.Errorf("Close returned %v after %v", err, took)
			}
			if busy {
				Mentions(t, err, "loads were still running", "still pending")
			}
			server.Freeze(memory.None)
			if time.Sleep(time.Millisecond); server.Open() != 0 {
				t.Errorf("%d connections are still open", server.Open())
			}
		})
	}
}
