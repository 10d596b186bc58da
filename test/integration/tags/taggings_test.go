package tags_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// taggedRelease is a node whose program gives items some tags.
type taggedRelease struct {
	client *nearcache.Client
	items  *nearcache.Tagged[string]
	loads  atomic.Int64
	during func() // the next load, after it has read the source
}

func releaseTagged(t *testing.T, options nearcache.Options, source *Source, config nearcache.Config[string], tags ...string) *taggedRelease {
	r := &taggedRelease{client: Open(t, options)}
	config.Name, config.Prefix = "tagged", Prefix
	config.Load = func(ctx context.Context, key string) (string, error) {
		r.loads.Add(1)
		value, err := source.Load(ctx, key)
		if during := r.during; during != nil {
			r.during = nil
			during()
		}
		return value, err
	}
	items, err := nearcache.NewTagged(r.client, config, func(string) []string { return tags })
	Check(t, err)
	r.items = items
	return r
}

// Two releases give an item different tags. Whatever one of them writes, deletes or invalidates, the other sees, and each loads once.
func TestTagsOfTwoReleases(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]nearcache.Config[string]{
		"one life":   {},
		"long lives": {TTL: time.Second, Entry: func(string, string) nearcache.EntryOptions { return nearcache.For(time.Hour) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Config{})
			source := NewSource(map[string]string{"k": "0"})
			releases := []*taggedRelease{
				releaseTagged(t, OptionsFor(server), source, config),
				releaseTagged(t, OptionsFor(server), source, config, "tenant:7"),
				releaseTagged(t, OptionsFor(server), source, config, "a tag = & more", "tenant:7"),
			}
			old, now := releases[1], releases[2]
			for step, change := range []func(value string){
				func(string) {},
				func(string) { Check(t, now.items.Delete(t.Context(), "k")) },
				func(string) { Check(t, old.items.Delete(t.Context(), "k")) },
				func(string) { Check(t, now.items.DeleteMany(t.Context(), []string{"k", "another"})) },
				func(string) { Check(t, releases[0].items.Invalidate(t.Context(), "k")) },
				func(string) { Check(t, now.client.Invalidate(t.Context(), Prefix+"k")) },
				func(value string) { Check(t, now.items.Set(t.Context(), "k", value)) },
				func(value string) { Check(t, old.items.SetMany(t.Context(), map[string]string{"k": value})) },
				func(value string) {
					_, err := now.items.Update(t.Context(), "k", func(string, bool) (string, error) { return value, nil })
					Check(t, err)
				},
				func(string) {
					Check(t, old.items.InvalidateTag(t.Context(), "tenant:7"))
					Check(t, releases[0].items.Delete(t.Context(), "k"))
				},
			} {
				value := strings.Repeat("x", step)
				source.Set("k", value)
				change(value)
				for _, r := range releases {
					r.loads.Store(0)
				}
				for range 5 {
					for n, r := range releases {
						WantTagged(t, r.items, "k", value, nearcache.Fresh())
						if items, err := r.items.GetMany(t.Context(), []string{"k"}, nearcache.BypassL1); err != nil || items["k"] != value {
							t.Errorf("after change %d release %d reads %q, %v", step, n, items["k"], err)
						}
					}
				}
				for n, r := range releases {
					if loads := r.loads.Load(); loads > 1 {
						t.Errorf("after change %d release %d has loaded %d times", step, n, loads)
					}
				}
			}
		})
	}
}

// A load has read the source before another release deletes the item. Nobody finds its result.
func TestTagsOfTwoReleasesWhileLoading(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	source := NewSource(map[string]string{"k": "old"})
	old := releaseTagged(t, OptionsFor(server), source, nearcache.Config[string]{LoadTimeout: Patience}, "tenant:7")
	now := releaseTagged(t, OptionsFor(server), source, nearcache.Config[string]{}, "tenant:7", "orders")
	old.during = func() {
		source.Set("k", "new")
		Check(t, now.items.Delete(t.Context(), "k"))
	}
	_, err := old.items.Get(t.Context(), "k")
	Check(t, err)
	WantTagged(t, old.items, "k", "new", nearcache.Fresh())
}

// The deletion of a node that Redis does not answer reaches the other release later.
func TestTagsOfTwoReleasesWhileAway(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		source := NewSource(map[string]string{"k": "old"})
		p := StartProxy(t, server)
		old := releaseTagged(t, OptionsFor(server), source, nearcache.Config[string]{}, "tenant:7")
		options := OptionsFor(p)
		options.RemoteTimeout = 200 * time.Millisecond
		now := releaseTagged(t, options, source, nearcache.Config[string]{}, "tenant:7", "orders")
		WantTagged(t, old.items, "k", "old")
		WantTagged(t, now.items, "k", "old")
		p.Refuse(true)
		source.Set("k", "new")
		if err := now.items.Delete(t.Context(), "k"); err == nil {
			t.Fatal("the deletion has reached a server that is away")
		}
		p.Refuse(false)
		Eventually(t, "the other release reads what is new", func() bool {
			value, err := old.items.Get(t.Context(), "k", nearcache.Fresh())
			return err == nil && value == "new"
		})
	})
}

// In a cluster the places of an item, its taggings and the generations of tags are on different servers.
func TestTagsOfTwoReleasesInCluster(t *testing.T) {
	t.Parallel()
	options := OptionsAt("")
	options.Redis.InitAddress = redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1}).Addresses()
	source := NewSource(nil)
	old := releaseTagged(t, options, source, nearcache.Config[string]{}, "tenant:7")
	now := releaseTagged(t, options, source, nearcache.Config[string]{}, "tenant:7", "orders")
	keys := []string{"a", "b", "c", "d", "{e}f", "g"}
	for round := range 3 {
		source.Mu.Lock()
		source.Items = make(map[string]string)
		for _, key := range keys {
			source.Items[key] = strings.Repeat(key, round)
		}
		source.Mu.Unlock()
		if round > 0 {
			Check(t, now.items.DeleteMany(t.Context(), keys))
		}
		for _, r := range []*taggedRelease{old, now, old} {
			items, err := r.items.GetMany(t.Context(), keys, nearcache.Fresh())
			Check(t, err)
			for _, key := range keys {
				if items[key] != strings.Repeat(key, round) {
					t.Errorf("round %d: %q is %q", round, key, items[key])
				}
			}
		}
	}
	if loads := old.loads.Load() + now.loads.Load(); loads != int64(2*3*len(keys)) {
		t.Errorf("%d loads", loads)
	}
}
