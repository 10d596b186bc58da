package topology_test

import (
	"errors"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A value is fetched, deleted at the primary, and only then stored. The replica's push has ended the token, so L1 does not keep the value.
func TestNoStaleFillWithReplicas(t *testing.T) {
	t.Parallel()
	for use, start := range map[string]func(*testing.T, int, func(*Replicated, *nearcache.Options)) *Replicated{"followed": StartFollowing, "read": StartReplicated} {
		t.Run(use, func(t *testing.T) {
			t.Parallel()
			n := start(t, 1, func(n *Replicated, o *nearcache.Options) {
				o.Prefixes = append(o.Prefixes, "held:")
				n.Primary.Do(t, "SET", "held:k", "old")
			})
			fetched := NewCheckpoint(t)
			cache := NewCache(t, n.Client, nearcache.Config[string]{Name: "held", Prefix: "held:", Codec: HookedCodec(fetched, nil)})
			Fence(t, n.Client)
			fetched.Arm()
			first := Reading(t.Context(), cache, "k")
			Receive(t, "the value is fetched", fetched.Reached)
			n.Primary.Do(t, "DEL", "held:k")
			Fence(t, n.Client)
			fetched.Release()
			Receive(t, "the first read ends", first)
			if value, err := cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) {
				t.Errorf("the deleted key is %q, %v", value, err)
			}
		})
	}
}
