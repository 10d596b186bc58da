package outage_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A servingNode serves on after a loss, and reads nothing again before refilling says so.
type servingNode struct {
	*Network
	refilling *Checkpoint
}

func startServing(t *testing.T, prefixes ...string) *servingNode {
	t.Helper()
	server, stop := StartRedis(t), NewCheckpoint(t)
	n := &servingNode{&Network{Server: server, Proxy: StartProxy(t, server)}, stop}
	options := OptionsFor(n.Proxy)
	options.Prefixes = append(options.Prefixes, prefixes...)
	options.MaxStaleness, options.OnDisconnect, options.StaleLimit = Bound, nearcache.ServeStale, Endless
	n.Client = Open(t, options)
	t.Cleanup(stop.Release) // before the client is closed
	return n
}

// stopping returns the config of a cache that holds up the refill at the first value. A codec could not, because an
// unchanged value is not decoded.
func stopping(stop *Checkpoint) nearcache.Config[string] {
	return nearcache.Config[string]{
		Codec: nearcache.String(),
		Entry: func(string, string) nearcache.EntryOptions {
			stop.Pass()
			return nearcache.EntryOptions{}
		},
	}
}

// relinked has another link after meanwhile, and returns while the node reads the first item again.
func (n *servingNode) relinked(t *testing.T, meanwhile func()) {
	t.Helper()
	n.Proxy.RefuseLinks(true)
	AwaitDown(t, n.Client)
	meanwhile()
	n.refilling.Arm()
	n.Proxy.RefuseLinks(false)
	Receive(t, "an item is read again", n.refilling.Reached)
}

// What Redis no longer holds is gone as soon as the node has asked for it.
func TestServeStaleForgetsWhatIsDeleted(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := startServing(t)
		n.Cache = NewCache(t, n.Client, stopping(n.refilling))
		n.Write(t, "old")
		n.Server.Do(t, "SET", Prefix+"deleted", "old")
		Fence(t, n.Client)
		Warm(t, n.Cache, "deleted", "old") // what L1 has answered is read again first
		Eventually(t, "L1 has the other item, and has not answered it", func() bool {
			return n.Cache.Explain(t.Context(), "k").Local.Present || Get(t, n.Cache, "k") != "old"
		})
		n.relinked(t, func() { n.Server.Do(t, "DEL", Prefix+"deleted") })
		if value, err := n.Cache.Get(t.Context(), "deleted"); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("%q, %v", value, err)
		}
		Want(t, n.Cache, "k", "old")
	})
}

// What a first loss has left is served through a second one.
func TestServeStaleThroughTwoLosses(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := startServing(t)
		n.Cache = NewCache(t, n.Client, stopping(n.refilling))
		n.Write(t, "old")
		Warm(t, n.Cache, "k", "old")
		n.relinked(t, func() { n.Write(t, "new") })
		Want(t, n.Cache, "k", "old")
		n.Server.Kill()
		AwaitDown(t, n.Client)
		Want(t, n.Cache, "k", "old")
	})
}

// Nothing tells when the items of a prefix change that is left out, so L1 does not answer for them.
func TestServeStaleIsNotForUntrackedItems(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := startServing(t, "other:")
		n.Cache = StringCache(t, n.Client, nil)
		config := stopping(n.refilling)
		config.Name, config.Prefix = "other", "other:"
		other := NewCache(t, n.Client, config)
		n.Write(t, "old")
		n.Server.Do(t, "SET", "other:k", "v")
		Fence(t, n.Client)
		Warm(t, n.Cache, "k", "old")
		Warm(t, other, "k", "v")
		n.refilling.Arm()
		Check(t, n.Client.SetUntracked(Prefix))
		Receive(t, "the other cache is read again", n.refilling.Reached)
		n.Write(t, "new")
		Want(t, n.Cache, "k", "new")
	})
}

// A node reads its own write although L1 still has the generation of a tag that another node has ended.
func TestServeStaleReadsOwnWritesWithTags(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := startServing(t)
		tags := func(string) []string { return []string{"tag"} }
		config := nearcache.Config[string]{Name: "tagged", Prefix: Prefix, TTL: nearcache.DefaultTTL, Codec: nearcache.String()}
		mine, err := nearcache.NewTagged(n.Client, config, tags)
		Check(t, err)
		theirs, err := nearcache.NewTagged(Open(t, OptionsFor(n.Server)), config, tags)
		Check(t, err)
		wantMine := func(value string) {
			t.Helper()
			if got, err := mine.Get(t.Context(), "k"); err != nil || got != value {
				t.Errorf("%q, %v; want %q", got, err, value)
			}
		}
		Check(t, mine.Set(t.Context(), "k", "old"))
		Eventually(t, "L1 has the item", func() bool {
			hits := n.Client.Stats().Caches["tagged"].LocalHits
			wantMine("old")
			return n.Client.Stats().Caches["tagged"].LocalHits > hits
		})
		n.Proxy.RefuseLinks(true)
		AwaitDown(t, n.Client)
		Check(t, theirs.InvalidateTag(t.Context(), "tag"))
		Check(t, mine.Set(t.Context(), "k", "mine"))
		wantMine("mine")
		n.Proxy.RefuseLinks(false)
		AwaitReady(t, n.Client)
		wantMine("mine")
	})
}

// If a link has not announced a write, nobody knows how old is what L1 has.
func TestServeStaleIsNotForALinkThatMissedWrites(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, stop, logs := StartMemory(t), NewCheckpoint(t), new(Logs)
		options := OptionsFor(server)
		options.Logger = logs.Logger()
		options.MaxStaleness, options.Canary = Bound, Bound/3
		options.OnDisconnect, options.StaleLimit = nearcache.ServeStale, Endless
		client := Open(t, options)
		t.Cleanup(stop.Release) // before the client is closed
		cache := NewCache(t, client, stopping(stop))
		server.Do(t, "SET", Prefix+"k", "old")
		Fence(t, client)
		Warm(t, cache, "k", "old")

		server.Refuse(memory.Links) // the next link waits until pushes arrive again
		server.DropPushes(true)
		server.Do(t, "SET", Prefix+"k", "new")
		written := time.Now()
		Fence(t, client)
		Want(t, cache, "k", "old") // the push is lost
		Eventually(t, "the canary has ended the link", func() bool { return strings.Contains(logs.String(), "Options.Canary") })

		stop.Arm()
		server.DropPushes(false)
		server.Refuse(memory.None)
		Receive(t, "the item is read again", stop.Reached)
		AwaitPast(written.Add(Bound))
		Want(t, cache, "k", "new")
	})
}

// A read that passes Redis by makes up generations of tags, and leaves alone what L1 has of them.
func TestReadAsideLeavesTagsAlone(t *testing.T) {
	t.Parallel()
	n := StartNetwork(t, nil)
	items, err := nearcache.NewTagged(n.Client, nearcache.Config[string]{Name: "tagged", Prefix: Prefix + "t:", Codec: nearcache.String(), Load: NewSource(map[string]string{"k": "v"}).Load},
		func(string) []string { return []string{"tag"} })
	Check(t, err)
	Eventually(t, "L1 has the item", func() bool {
		hits := n.Client.Stats().Caches["tagged"].LocalHits
		_, err := items.Get(t.Context(), "k")
		Check(t, err)
		return n.Client.Stats().Caches["tagged"].LocalHits > hits
	})
	n.Proxy.RefuseLinks(true)
	AwaitDown(t, n.Client)
	before := n.Client.Stats().Local.Items
	_, err = items.Get(t.Context(), "k", nearcache.BypassRedis)
	Check(t, err)
	if after := n.Client.Stats().Local.Items; after != before {
		t.Errorf("L1 has %d items of %d", after, before)
	}
}
