package read_test

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// TestReadsOfANodeAreMonotonic forces the one order in which a reader could be shown an older value than one before it: a fetch that is
// held up between its answer and L1, while a later fetch of the key, which did not wait for it, has stored what is newer, and the push
// that would end the first one's right to store is still on its way.
func TestReadsOfANodeAreMonotonic(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		network := StartProxy(t, server)
		options := OptionsFor(network)
		// That the link stops responding is not what this is about.
		options.MaxStaleness, options.RemoteTimeout = 5*time.Minute, time.Minute
		client := Open(t, options)
		slow := NewCheckpoint(t)
		cache := NewCache(t, client, nearcache.Config[string]{Codec: HookedCodec(slow, nil)})
		server.Do(t, "SET", Prefix+"k", "old")
		Fence(t, client)

		slow.Arm()
		late := Reading(t.Context(), cache, "k")
		Receive(t, "the first fetch's answer", slow.Reached)
		network.Hold(LinkReplies)
		defer network.Release(LinkReplies)
		server.Do(t, "SET", Prefix+"k", "new")
		Want(t, cache, "k", "new", nearcache.MaxStaleness(time.Nanosecond))
		Want(t, cache, "k", "new")
		slow.Release()
		if a := Receive(t, "the first reader's answer", late); a.Err != nil || a.Value != "old" {
			t.Errorf("the first reader, who began before the write, got %+v", a)
		}
		Want(t, cache, "k", "new")
	})
}
