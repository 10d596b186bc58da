package outage_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
)

func (f *failoverFleet) writeThrough() nearcache.Config[string] {
	config := f.config()
	config.Store = func(_ context.Context, key, value string) error {
		f.commit(value, key)
		return nil
	}
	return config
}

func openMirror(t *testing.T, client *nearcache.Client, prefix string) *mirror.Mirror[string] {
	t.Helper()
	m, err := mirror.New(t.Context(), client, mirror.Config[string]{Name: prefix, Prefix: prefix, Codec: nearcache.String()})
	Check(t, err)
	return m
}

func TestALosslessRestartSparesAMirror(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFailoverFleet(t)
		cache, keys := NewCache(t, f.writer, f.writeThrough()), Numbered("", 1200)
		for _, key := range keys {
			Check(t, cache.Set(t.Context(), key, "revoked"))
		}
		commands := f.countCommands()
		f.restartIntact(t)
		if sent := commands(); sent["GET"]+sent["MGET"] > 12 {
			t.Errorf("the check of %d keys is not batched: %v", len(keys), sent)
		}
		if n, err := openMirror(t, f.reader, Prefix).Len(t.Context()); n != len(keys) || err != nil {
			t.Errorf("the mirror has %d of %d keys: %v", n, len(keys), err)
		}
		f.wantRepeated(t, 0)
	})
}

func TestTheCheckOfAWriteWithStore(t *testing.T) {
	t.Parallel()
	// Each event follows a Set of "new".
	cases := []struct {
		name  string
		event func(*testing.T, *failoverFleet, stringCache)
		want  string // in Redis
	}{
		{"an Update", func(t *testing.T, f *failoverFleet, cache stringCache) {
			_, err := cache.Update(t.Context(), "k", func(string, bool) (string, error) { return "newer", nil })
			Check(t, err)
			f.restartIntact(t)
		}, "newer"},
		{"a server that loads its data", func(t *testing.T, f *failoverFleet, _ stringCache) {
			f.server.Server.SetLoading(true)
			f.server.Server.Restart(f.server.Server.Snapshot())
			time.Sleep(20 * time.Second)
			f.server.Server.SetLoading(false)
			f.settle(t)
		}, "new"},
		{"a check that fails", func(t *testing.T, f *failoverFleet, _ stringCache) {
			f.server.Server.Disable("GET", "MGET")
			f.server.Server.Restart(f.replica())
			time.Sleep(2 * time.Second)
			f.server.Server.Disable()
		}, ""},
		{"a lost Delete", func(t *testing.T, f *failoverFleet, cache stringCache) {
			lagging := f.replica()
			Check(t, cache.Delete(t.Context(), "k"))
			f.promote(t, lagging)
		}, ""},
		{"a second writer", func(t *testing.T, f *failoverFleet, _ stringCache) {
			f.server.Do(t, "SET", Prefix+"k", "theirs")
			f.restartIntact(t)
		}, ""},
		{"only the second failover loses the write", func(t *testing.T, f *failoverFleet, cache stringCache) {
			lagging := f.replica()
			Check(t, cache.Set(t.Context(), "k", "newer"))
			f.promote(t, f.replica())
			f.promote(t, lagging)
		}, ""},
	}
	for _, c := range cases {
		RunVirtual(t, c.name, func(t *testing.T) {
			f := newFailoverFleet(t)
			cache := NewCache(t, f.writer, f.writeThrough())
			Check(t, cache.Set(t.Context(), "k", "new"))
			c.event(t, f, cache)
			if got, _ := Stored(t, f.server, Prefix+"k"); got != c.want {
				t.Errorf("Redis holds %q, want %q", got, c.want)
			}
		})
	}
}

// Redis executes the Set first, but its reply arrives after that of the Delete. The failover loses only the Delete.
func TestALateReplyOfSetHidesNoDeletion(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFailoverFleet(t)
		config := f.config()
		config.Store = func(_ context.Context, _, value string) error {
			if value == "late" {
				f.server.DelayReplies(100 * time.Millisecond)
			}
			return nil
		}
		cache := NewCache(t, f.writer, config)
		Check(t, cache.Set(t.Context(), "other", "loads the script"))
		set := make(chan error, 1)
		go func() { set <- cache.Set(t.Context(), "k", "late") }()
		lagging := f.replica()
		f.server.DelayReplies(0)
		f.commit("new", "k")
		Check(t, cache.Delete(t.Context(), "k"))
		if len(set) > 0 {
			t.Fatal("Set has returned before Delete")
		}
		Check(t, <-set)

		f.promote(t, lagging)
		Want(t, cache, "k", "new")
	})
}

// The successor has the same bytes from an older write, and lacks the tombstone.
func TestASparedWriteKeepsTheTombstoneOfForget(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFailoverFleet(t)
		cache := NewCache(t, f.writer, f.writeThrough())
		Check(t, cache.Set(t.Context(), "k", "same"))
		lagging := f.replica()
		Check(t, f.writer.Forget(t.Context(), Prefix+"k"))
		Check(t, cache.Set(t.Context(), "k", "same"))
		f.promote(t, lagging)

		scan, err := f.server.Command(t.Context(), "SCAN", "0", "MATCH", Prefix+"k*", "COUNT", "100").AsScanEntry()
		Check(t, err)
		if len(scan.Elements) != 2 || !strings.Contains(strings.Join(scan.Elements, " "), l2.GoneSuffix) {
			t.Errorf("Redis has %q, want the key and its tombstone", scan.Elements)
		}
		if got, _ := Stored(t, f.server, Prefix+"k"); got != "same" {
			t.Errorf("Redis holds %q", got)
		}
	})
}

func TestRepeatsOfTaggedItemsAreBatched(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		keys := Numbered("7/", 2000)
		f := newFailoverFleet(t, keys...)
		var broken atomic.Bool
		config := f.config()
		config.Name, config.Prefix = "rows", Prefix
		cache, err := nearcache.NewTagged(f.writer, config, func(key string) []string {
			if key == keys[0] && broken.Load() {
				panic("of the program")
			}
			return Tenants(key)
		})
		Check(t, err)
		read := []string{keys[0], keys[1], keys[1999]}
		for _, key := range read {
			WantTagged(t, cache, key, "old")
		}
		lagging := f.replica()
		f.commit("new", keys...)
		Check(t, cache.DeleteMany(t.Context(), keys))

		broken.Store(true)
		commands := f.countCommands()
		f.promote(t, lagging)
		sent := commands()
		t.Logf("the repeat sent %v", sent)
		if sent["GET"]+sent["MGET"] > len(keys)/20 {
			t.Error("the lookups are not batched")
		}
		if n := f.writer.Stats().Undelivered.Keys; n != 1 {
			t.Errorf("%d deletions are pending, want the one without tags", n)
		}
		broken.Store(false)
		for _, key := range read {
			WantTagged(t, cache, key, "new")
		}
	})
}

func TestAFailoverRepeatsOnlyWhatGetFuncHasLoaded(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFailoverFleet(t, "row")
		written, read := StringCache(t, f.writer, nil), StringCache(t, f.reader, nil)
		want := func(key, want string) {
			t.Helper()
			if got, err := read.GetFunc(t.Context(), key, f.source.Load); got != want || err != nil {
				t.Errorf("%q is %q, %v; want %q", key, got, err, want)
			}
		}
		want("row", "old")
		Check(t, written.Delete(t.Context(), "cart"))
		Check(t, read.Set(t.Context(), "cart", "a book"))
		replica := f.replica()
		f.commit("new", "row")
		Check(t, written.Invalidate(t.Context(), "row"))
		f.promote(t, replica)
		want("row", "new")
		want("cart", "a book")
		f.wantRepeated(t, 2)
	})
}
