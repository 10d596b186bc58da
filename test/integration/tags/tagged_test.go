package tags_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// warmTagged reads until L1 serves.
func warmTagged(t testing.TB, tagged *nearcache.Tagged[string], key, value string) {
	t.Helper()
	Eventually(t, fmt.Sprintf("L1 serves %q", key), func() bool {
		got, err := tagged.Get(t.Context(), key)
		return err == nil && got == value && tagged.Explain(t.Context(), key).Local.Servable
	})
}

func TestTagsAcrossNodes(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	source := new(Versions)
	config := nearcache.Config[string]{Load: source.Load, NegativeTTL: time.Minute}
	client, other := Open(t, OptionsFor(server)), Open(t, OptionsFor(server))
	mine, theirs := NewTagged(t, client, config), NewTagged(t, other, config)
	keys := []string{"7/1", "7/2", "7/3!", "8/1", "8/2!"}
	all := func(of func(key string) string) {
		t.Helper()
		for _, key := range keys {
			for _, tagged := range []*nearcache.Tagged[string]{mine, theirs} {
				WantTagged(t, tagged, key, of(key)+" "+key, nearcache.Fresh())
			}
		}
		for _, tagged := range []*nearcache.Tagged[string]{mine, theirs} {
			items, err := tagged.GetMany(t.Context(), keys, nearcache.Fresh())
			Check(t, err)
			for _, key := range keys {
				if items[key] != of(key)+" "+key {
					t.Errorf("%q is %q of several", key, items[key])
				}
			}
		}
	}
	all(func(string) string { return "0" })
	if loads := source.Loads.Load(); loads != int64(len(keys)) {
		t.Errorf("%d loads of %d keys by two nodes", loads, len(keys))
	}
	for _, key := range keys {
		warmTagged(t, theirs, key, "0 "+key)
	}

	source.Now.Store(1)
	Check(t, mine.InvalidateTag(t.Context(), "tenant:7"))
	all(func(key string) string {
		if strings.HasPrefix(key, "7/") {
			return "1"
		}
		return "0"
	})
	source.Now.Store(2)
	Check(t, theirs.InvalidateTag(t.Context(), "urgent\x00\xff", "nobody has this one"))
	all(func(key string) string {
		switch {
		case strings.HasSuffix(key, "!"):
			return "2"
		case strings.HasPrefix(key, "7/"):
			return "1"
		}
		return "0"
	})
	source.Now.Store(3)
	Check(t, mine.InvalidateTag(t.Context(), "*")) // one like any other
	if got, err := theirs.Get(t.Context(), "7/3!", nearcache.Fresh()); err != nil || got != "3 7/3!" {
		t.Errorf("got %q, %v", got, err)
	}
	WantTagged(t, theirs, "8/1", "0 8/1", nearcache.Fresh())
	source.Now.Store(4)
	Check(t, mine.InvalidateAll(t.Context()))
	all(func(string) string { return "4" })

	before := CountKeys(t, server)
	removed, err := theirs.Clear(t.Context(), nearcache.BulkOptions{})
	Check(t, err)
	after := CountKeys(t, server)
	if removed < int64(len(keys)) || after != before-removed {
		t.Errorf("Clear removed %d of %d keys, and %d are left", removed, before, after)
	}
	source.Now.Store(5)
	all(func(string) string { return "5" })
}

// A read within its bound may be as old as that, and no older.
func TestTagsKeepTheBound(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		source := new(Versions)
		config := nearcache.Config[string]{Load: source.Load}
		mine, theirs := NewTagged(t, Open(t, OptionsFor(server)), config), NewTagged(t, Open(t, OptionsFor(server)), config)
		for i := range int64(20) {
			warmTagged(t, theirs, "7/1", fmt.Sprint(i, " 7/1"))
			source.Now.Store(i + 1)
			Check(t, mine.InvalidateTag(t.Context(), "tenant:7"))
			invalidated := time.Now()
			Eventually(t, "the other node has heard of it", func() bool {
				began := time.Now()
				got, err := theirs.Get(t.Context(), "7/1")
				Check(t, err)
				if got != fmt.Sprint(i+1, " 7/1") && began.Sub(invalidated) > nearcache.DefaultMaxStaleness {
					t.Fatalf("%v after the tag was invalidated: %q", began.Sub(invalidated), got)
				}
				return got == fmt.Sprint(i+1, " 7/1")
			})
		}
	})
}

// A load that was under way when its tag was invalidated serves those who waited for it, and nobody after.
func TestTagInvalidatedDuringALoad(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	loading, goOn := make(chan struct{}), make(chan struct{})
	var loads atomic.Int64
	load := func(context.Context, string) (string, error) {
		if loads.Add(1) == 1 {
			close(loading)
			<-goOn
			return "old", nil
		}
		return "new", nil
	}
	tagged := NewTagged(t, client, nearcache.Config[string]{Load: load})
	first := make(chan string, 1)
	go func() {
		value, _ := tagged.Get(t.Context(), "7/1")
		first <- value
	}()
	<-loading
	Check(t, tagged.InvalidateTag(t.Context(), "tenant:7"))
	WantTagged(t, tagged, "7/1", "new") // without waiting for the other
	close(goOn)
	if value := <-first; value != "old" {
		t.Errorf("who waited got %q", value)
	}
	WantTagged(t, tagged, "7/1", "new")
	WantTagged(t, tagged, "7/1", "new", nearcache.Fresh(), nearcache.BypassL1)
}

// Whatever Redis has lost of a tag, what was invalidated does not come back.
func TestLostGenerationsBringNothingBack(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	source := new(Versions)
	tagged := NewTagged(t, Open(t, OptionsFor(server)), nearcache.Config[string]{Load: source.Load})
	WantTagged(t, tagged, "7/1", "0 7/1")
	source.Now.Store(1)
	Check(t, tagged.InvalidateTag(t.Context(), "tenant:7"))
	server.Do(t, "DEL", Prefix+"tag:tenant:7")
	WantTagged(t, tagged, "7/1", "1 7/1", nearcache.Fresh())
	source.Now.Store(2)
	server.Do(t, "SET", Prefix+"tag:tenant:7", "forged")
	if got, err := tagged.Get(t.Context(), "7/1", nearcache.Fresh()); err == nil {
		t.Errorf("with a generation that is none: %q", got)
	}
	WantTagged(t, tagged, "8/1", "2 8/1")
	onlyOne := func(err error) {
		t.Helper()
		if failures := KeyErrorsOf(t, err); len(failures) != 1 || failures["7/1"] == nil {
			t.Errorf("of two keys, one with a generation that is none: %v", err)
		}
	}
	items, err := tagged.GetMany(t.Context(), []string{"7/1", "8/1"}, nearcache.Fresh())
	onlyOne(err)
	if !maps.Equal(items, map[string]string{"8/1": "2 8/1"}) {
		t.Errorf("got %v", items)
	}
	onlyOne(tagged.SetMany(t.Context(), map[string]string{"7/1": "set", "8/1": "set"}))
	WantTagged(t, tagged, "8/1", "set")
	onlyOne(tagged.DeleteMany(t.Context(), []string{"7/1", "8/1"}))
	WantTagged(t, tagged, "8/1", "2 8/1")
	if err := tagged.SetMany(t.Context(), map[string]string{"": "set", "8/1": "set"}); !errors.Is(err, nearcache.ErrInvalidKey) {
		t.Errorf("with a key that is none: %v", err)
	}
	WantTagged(t, tagged, "8/1", "2 8/1")
	Check(t, tagged.InvalidateTag(t.Context(), "tenant:7"))
	WantTagged(t, tagged, "7/1", "2 7/1", nearcache.Fresh())
}

func TestWritesOfTaggedItems(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	mine, theirs := NewTagged(t, Open(t, OptionsFor(server)), nearcache.Config[string]{}), NewTagged(t, Open(t, OptionsFor(server)), nearcache.Config[string]{})
	absent := func(key string) {
		t.Helper()
		for _, tagged := range []*nearcache.Tagged[string]{mine, theirs} {
			if got, err := tagged.Get(t.Context(), key, nearcache.Fresh()); !errors.Is(err, nearcache.ErrNotFound) {
				t.Errorf("%q is %q, %v", key, got, err)
			}
		}
	}
	Check(t, mine.Set(t.Context(), "7/1", "set"))
	WantTagged(t, mine, "7/1", "set")
	WantTagged(t, theirs, "7/1", "set", nearcache.Fresh())
	Check(t, theirs.Touch(t.Context(), "7/1", nearcache.TTL(time.Hour)))
	if left := mine.Explain(t.Context(), "7/1").Remote.TTL; left <= nearcache.DefaultTTL {
		t.Errorf("%v are left after Touch", left)
	}
	if _, err := theirs.Update(t.Context(), "7/1", func(now string, _ bool) (string, error) { return now + ", updated", nil }); err != nil {
		t.Error(err)
	}
	WantTagged(t, mine, "7/1", "set, updated", nearcache.Fresh())
	Check(t, mine.SetMany(t.Context(), map[string]string{"7/2": "b", "8/1": "c"}))
	items, err := theirs.GetMany(t.Context(), []string{"7/1", "7/2", "8/1", "8/2"}, nearcache.Fresh())
	Check(t, err)
	if !maps.Equal(items, map[string]string{"7/1": "set, updated", "7/2": "b", "8/1": "c"}) {
		t.Errorf("got %v", items)
	}
	// The writer goes by the generation of now, whatever its L1 holds: a write after the invalidation is not lost.
	Check(t, theirs.InvalidateTag(t.Context(), "tenant:7"))
	Check(t, mine.Set(t.Context(), "7/1", "written after"))
	WantTagged(t, theirs, "7/1", "written after", nearcache.Fresh())
	absent("7/2")
	Check(t, theirs.Delete(t.Context(), "7/1"))
	absent("7/1")
	Check(t, theirs.DeleteMany(t.Context(), []string{"8/1", "8/3"}))
	absent("8/1")
}

func TestTaggedLoaders(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	tagged := NewTagged(t, client, nearcache.Config[string]{
		NegativeTTL: time.Minute,
		LoadMany: func(_ context.Context, keys []string) (map[string]string, error) {
			values := map[string]string{"9/9": "not asked for"}
			var failures error
			for _, key := range keys {
				switch {
				case strings.HasSuffix(key, "failing"):
					failures = errors.Join(failures, &nearcache.KeyError{Key: key, Err: errors.New("out of order")})
				case !strings.HasSuffix(key, "absent"):
					values[key] = "loaded " + key
				}
			}
			return values, failures
		},
		Entry: func(key, _ string) nearcache.EntryOptions {
			if key == "7/short" {
				return nearcache.EntryOptions{TTL: time.Minute}
			}
			return nearcache.EntryOptions{}
		},
	})
	items, err := tagged.GetMany(t.Context(), []string{"7/1", "8/1", "7/absent", "8/failing", "7/short"})
	if want := map[string]string{"7/1": "loaded 7/1", "8/1": "loaded 8/1", "7/short": "loaded 7/short"}; !maps.Equal(items, want) {
		t.Errorf("got %v, want %v", items, want)
	}
	if failures := KeyErrorsOf(t, err); len(failures) != 1 || failures["8/failing"] == nil {
		t.Errorf("%v", err)
	}
	if left := tagged.Explain(t.Context(), "7/short").Remote.TTL; left > time.Minute {
		t.Errorf("%v are left of an item that lives for a minute", left)
	}
	if e := tagged.Explain(t.Context(), "7/1"); !slices.Equal(e.Tags, []string{"tenant:7"}) || !strings.Contains(e.String(), "tenant:7") {
		t.Errorf("%v", e)
	}
	Check(t, tagged.Warm(t.Context(), slices.Values([]string{"7/1", "7/w"}), nearcache.BulkOptions{}))
	warmTagged(t, tagged, "7/w", "loaded 7/w")
}

// The loader serves while Redis is away, and readers who come together share its loads.
func TestTagsWhileRedisIsAway(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	source := new(Versions)
	options := OptionsFor(server)
	options.MaxStaleness = 10 * time.Minute // readers share a load for that long
	client := Open(t, options)
	tagged := NewTagged(t, client, nearcache.Config[string]{Load: source.Load})
	WantTagged(t, tagged, "7/1", "0 7/1")
	server.Kill()
	source.Now.Store(1)
	Eventually(t, "the loader serves", func() bool {
		got, err := tagged.Get(t.Context(), "7/1")
		return err == nil && got == "1 7/1"
	})
	items, err := tagged.GetMany(t.Context(), []string{"7/1", "8/1"})
	Check(t, err)
	if items["7/1"] != "1 7/1" || items["8/1"] != "1 8/1" {
		t.Errorf("got %v", items)
	}
	if err := tagged.Set(t.Context(), "7/1", "v"); err == nil {
		t.Error("a write has succeeded")
	}
	if err := tagged.InvalidateTag(t.Context(), "tenant:7"); err == nil {
		t.Error("an invalidation has succeeded")
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	Mentions(t, client.Close(ctx), "2 invalidations are still pending", "tenant:7", "7/1")
}

// Without Redis, too, Config.Entry is given the keys that users know.
func TestEntryOfTaggedWithoutRedis(t *testing.T) {
	t.Parallel()
	bus, err := broadcast.New(broadcast.Options{Transport: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	tagged := NewTagged(t, Open(t, nearcache.Options{Bus: bus}), nearcache.Config[string]{Load: new(Versions).Load, Entry: func(key, _ string) nearcache.EntryOptions {
		if key != "7/1" {
			t.Errorf("Entry is given %q", key)
		}
		return nearcache.EntryOptions{}
	}})
	Check(t, tagged.Set(t.Context(), "7/1", "v"))
	WantTagged(t, tagged, "7/1", "0 7/1")
}

// Nodes without Redis tell each other which tags, and which items, are to be forgotten.
func TestTagsWithoutRedis(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		source := new(Versions)
		newNode := func() *nearcache.Tagged[string] {
			bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
			Check(t, err)
			t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
			client := Open(t, nearcache.Options{Bus: bus, MaxStaleness: 10 * time.Minute})
			return NewTagged(t, client, nearcache.Config[string]{Load: source.Load})
		}
		mine, theirs := newNode(), newNode()
		Acquaint(t)
		both := []*nearcache.Tagged[string]{mine, theirs}
		keys := []string{"7/1", "7/2", "8/1", "8/2!", "*=7/1"}
		reads := func(of func(key string) string) {
			t.Helper()
			for _, tagged := range both {
				for _, key := range keys {
					want := of(key) + " " + key
					Eventually(t, fmt.Sprintf("%q is %q", key, want), func() bool {
						got, err := tagged.Get(t.Context(), key)
						return err == nil && got == want
					})
				}
				items, err := tagged.GetMany(t.Context(), keys)
				Check(t, err)
				for _, key := range keys {
					if items[key] != of(key)+" "+key {
						t.Errorf("%q is %q of several", key, items[key])
					}
				}
			}
		}
		always := func(now string) func(string) string { return func(string) string { return now } }
		change := func(now int64, announce func() error) {
			t.Helper()
			source.Now.Store(now)
			Check(t, announce())
		}
		source.Now.Store(-2)
		reads(always("-2"))
		change(-1, func() error { return mine.InvalidateAll(t.Context()) })
		reads(always("-1"))
		change(0, func() error { return theirs.InvalidateAll(t.Context()) })
		reads(always("0"))
		if loads := source.Loads.Load(); loads < int64(6*len(keys)) || loads > int64(8*len(keys)) {
			t.Errorf("%d loads of %d items by two nodes, all forgotten twice", loads, len(keys))
		}
		change(1, func() error { return mine.InvalidateTag(t.Context(), "tenant:7") })
		WantTagged(t, mine, "7/1", "1 7/1") // at once
		now := map[string]string{"7/1": "1", "7/2": "1", "8/1": "0", "8/2!": "0", "*=7/1": "0"}
		current := func(key string) string { return now[key] }
		reads(current)
		change(2, func() error { return theirs.InvalidateTag(t.Context(), "urgent\x00\xff", "nobody has this one") })
		now["8/2!"] = "2"
		reads(current)
		change(3, func() error { return mine.Delete(t.Context(), "7/1") })
		now["7/1"] = "3"
		reads(current)
		change(4, func() error { return mine.Set(t.Context(), "7/2", "as the source has it") })
		now["7/2"] = "4"
		reads(current)
		change(5, func() error { return mine.SetMany(t.Context(), map[string]string{"7/1": "v", "8/1": "v"}) })
		now["7/1"], now["8/1"] = "5", "5"
		reads(current)
		change(6, func() error { return theirs.DeleteMany(t.Context(), []string{"*=7/1", "8/1"}) })
		now["*=7/1"], now["8/1"] = "6", "6"
		reads(current)
		WantTagged(t, mine, "7/1", "6 7/1", nearcache.Fresh()) // by the loader
		change(7, func() error { return mine.InvalidateAll(t.Context()) })
		reads(always("7"))
		change(8, func() error { _, err := theirs.Clear(t.Context(), nearcache.BulkOptions{}); return err })
		reads(always("8"))

		for name, err := range map[string]error{
			"Delete":     mine.Delete(t.Context(), ""),
			"DeleteMany": mine.DeleteMany(t.Context(), []string{"7/1", ""}),
			"Set":        mine.Set(t.Context(), "", "v"),
		} {
			if !errors.Is(err, nearcache.ErrInvalidKey) {
				t.Errorf("%s of a key that is none: %v", name, err)
			}
		}
		_, err := mine.Update(t.Context(), "7/1", func(now string, _ bool) (string, error) { return now, nil })
		Mentions(t, err, "Update needs Redis")

		network.Disconnect()
		source.Now.Store(9)
		reads(always("9"))
		network.Connect()
		reads(always("9"))
	})
}

// A tag and the items that have it are on different servers of a cluster.
func TestTagsInACluster(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, nil)
	options := OptionsAt("")
	options.Redis.InitAddress = n.Addresses()
	source := new(Versions)
	config := nearcache.Config[string]{Load: source.Load}
	mine, theirs := NewTagged(t, n.Client, nearcache.Config[string]{Name: "tagged", Load: source.Load}), NewTagged(t, Open(t, options), config)
	var keys []string
	for i := range 12 {
		keys = append(keys, fmt.Sprint("7/", i))
	}
	for round := range int64(5) {
		source.Now.Store(round)
		Check(t, mine.InvalidateTag(t.Context(), "tenant:7"))
		for _, tagged := range []*nearcache.Tagged[string]{theirs, mine} {
			items, err := tagged.GetMany(t.Context(), keys, nearcache.Fresh())
			Check(t, err)
			for _, key := range keys {
				if want := fmt.Sprint(round, " ", key); items[key] != want {
					t.Fatalf("%q is %q, want %q", key, items[key], want)
				}
			}
		}
	}
}

func TestTaggedChecksItsInput(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	load := func(context.Context, string) (string, error) { return "v", nil }
	for name, test := range map[string]struct {
		config nearcache.Config[string]
		tags   func(string) []string
		words  []string
	}{
		"no tags":  {nearcache.Config[string]{Name: "a", Prefix: Prefix}, nil, []string{"tags", `"a"`}},
		"prefix":   {nearcache.Config[string]{Name: "a"}, Tenants, []string{"Prefix"}},
		"FailSafe": {nearcache.Config[string]{Name: "a", Prefix: Prefix, Load: load, FailSafe: nearcache.FailSafe{MaxAge: time.Hour}}, Tenants, []string{"FailSafe", "tags"}},
		"Store": {nearcache.Config[string]{Name: "a", Prefix: Prefix, Store: func(context.Context, string, string) error { return nil }}, Tenants,
			[]string{"Store", "tags"}},
	} {
		if _, err := nearcache.NewTagged(client, test.config, test.tags); err == nil {
			t.Errorf("%s: no error", name)
		} else {
			Mentions(t, err, test.words...)
		}
	}
	many := make([]string, 65)
	for i := range many {
		many[i] = fmt.Sprint(i)
	}
	tags := map[string][]string{"none": nil, "empty": {"a", ""}, "many": many}
	tagged, err := nearcache.NewTagged(client, nearcache.Config[string]{Name: "a", Prefix: Prefix, Load: load}, func(key string) []string { return tags[key] })
	Check(t, err)
	WantTagged(t, tagged, "none", "v")
	for _, key := range []string{"", "empty", "many"} {
		if _, err := tagged.Get(t.Context(), key); !errors.Is(err, nearcache.ErrInvalidKey) {
			t.Errorf("%q: %v", key, err)
		}
		if err := tagged.Set(t.Context(), key, "v"); !errors.Is(err, nearcache.ErrInvalidKey) {
			t.Errorf("%q: %v", key, err)
		}
		if _, err := tagged.GetMany(t.Context(), []string{"none", key}); !errors.Is(err, nearcache.ErrInvalidKey) {
			t.Errorf("%q: %v", key, err)
		}
	}
	if err := tagged.InvalidateTag(t.Context(), "a", ""); !errors.Is(err, nearcache.ErrInvalidKey) {
		t.Error(err)
	}
	Check(t, tagged.InvalidateTag(t.Context()))
}

// What a read must not do, it does not do for the tags of the item, either; and a bypass is for reads alone.
func TestTagsObeyBypasses(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	source := new(Versions)
	tagged := NewTagged(t, client, nearcache.Config[string]{Load: source.Load})
	asked := func() int { return Calls(t, server, "get") + Calls(t, server, "mget") }
	before, keys := asked(), CountKeys(t, server)
	WantTagged(t, tagged, "7/1", "0 7/1", nearcache.BypassRedis)
	items, err := tagged.GetMany(t.Context(), []string{"7/1", "8/1"}, nearcache.BypassRedis)
	if err != nil || items["8/1"] != "0 8/1" {
		t.Errorf("%v, %v", items, err)
	}
	if n := asked() - before; n != 0 {
		t.Errorf("reads that are not to ask Redis have asked it %d times", n)
	}
	WantTagged(t, tagged, "7/1", "0 7/1", nearcache.NoStore)
	_ = tagged.Explain(t.Context(), "7/1")
	if now := CountKeys(t, server); now > keys {
		t.Errorf("reads that are to leave no trace have left %d keys", now-keys)
	}
	for _, bypass := range []nearcache.Bypass{nearcache.BypassL1, nearcache.BypassRedis, nearcache.NoStore} {
		Check(t, client.SetBypass(t.Context(), "", bypass))
		Check(t, tagged.Set(t.Context(), "7/1", bypass.String()))
		Check(t, tagged.SetMany(t.Context(), map[string]string{"7/2": bypass.String()}))
		Check(t, tagged.Delete(t.Context(), "8/1"))
		Check(t, tagged.InvalidateTag(t.Context(), "tenant:8"))
		Check(t, client.SetBypass(t.Context(), "", 0))
		WantTagged(t, tagged, "7/1", bypass.String(), nearcache.Fresh())
		WantTagged(t, tagged, "7/2", bypass.String(), nearcache.Fresh())
	}
}
