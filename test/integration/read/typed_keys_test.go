package read_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

type orderID struct {
	Tenant string
	Number int64
}

type (
	small uint8
	word  string
	mixed struct {
		Address netip.Addr
		Kind    word
		Small   small
	}
)

// What a key is written as is part of the data promise: other releases and programs look for it.
func TestTextsOfKeys(t *testing.T) {
	t.Parallel()
	wantText(t, int64(-42), "-42")
	wantText(t, 42, "42")
	wantText(t, small(255), "255")
	wantText(t, "a:b%", "a:b%")
	wantText(t, word("é\x00"), "é\x00")
	wantText(t, netip.MustParseAddr("::1"), "::1")
	wantText(t, orderID{"acme", 42}, "acme:42")
	wantText(t, orderID{"", 0}, ":0")
	wantText(t, orderID{"a:b%3A c+d/é", -1}, "a%3Ab%253A c+d/é:-1")
	wantText(t, mixed{netip.MustParseAddr("::1"), "k", 7}, "%3A%3A1:k:7")
	type view struct {
		Page          string
		Admin, Mobile bool
	}
	wantText(t, view{"home", true, false}, "home:true:false")
}

func wantText[K comparable](t *testing.T, key K, want string) {
	t.Helper()
	got, err := new(nearcache.CacheOf[K, string]).Key(key)
	if got != want || err != nil {
		t.Errorf("%#v is written %q, %v, want %q", key, got, err, want)
	}
	if back, err := nearcache.ParseKey[K](got); back != key || err != nil {
		t.Errorf("%q is read as %#v, %v, want %#v", got, back, err, key)
	}
}

func TestTextsThatAreNoKeys(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"", "x", "042", "+42", "9223372036854775808", "4 2"} {
		if key, err := nearcache.ParseKey[int64](text); !errors.Is(err, nearcache.ErrInvalidKey) || key != 0 {
			t.Errorf("%q is read as %d, %v", text, key, err)
		}
	}
	for _, text := range []string{"", "acme", "acme:42:1", "acme:x", "%zz:1", "%61cme:1"} {
		if key, err := nearcache.ParseKey[orderID](text); !errors.Is(err, nearcache.ErrInvalidKey) || key != (orderID{}) {
			t.Errorf("%q is read as %v, %v", text, key, err)
		}
	}
}

func TestTypesThatCannotBeKeys(t *testing.T) {
	t.Parallel()
	wantNoKey[*int](t, "points to")
	wantNoKey[any](t, "points to")
	wantNoKey[float64](t, "float64", "integer")
	wantNoKey[struct{}](t, "struct {}")
	wantNoKey[struct{ hidden int }](t, "hidden", "capital letter")
	wantNoKey[struct{ Inner orderID }](t, "Inner", "orderID")
}

func wantNoKey[K comparable](t *testing.T, words ...string) {
	t.Helper()
	client, config := nearcachetest.NewRedis(t).NewClient(t, nearcache.Options{}), nearcache.ConfigOf[K, int]{Prefix: Prefix, TTL: nearcache.DefaultTTL}
	_, err := nearcache.New(client, config)
	Mentions(t, err, words...)
	_, err = nearcache.NewTagged(client, config, func(K) []string { return nil })
	Mentions(t, err, words...)
	_, err = nearcache.ParseKey[K]("1")
	Mentions(t, err, words...)
}

func TestCacheOf(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	ctx := Bounded(t)
	orders := NewCache(t, client, nearcache.ConfigOf[orderID, string]{
		Codec: nearcache.String(),
		Load:  func(_ context.Context, id orderID) (string, error) { return fmt.Sprint("one ", id), nil },
		LoadMany: func(_ context.Context, ids []orderID) (map[orderID]string, error) {
			found := make(map[orderID]string)
			for _, id := range ids {
				if id.Number > 0 {
					found[id] = fmt.Sprint("many ", id)
				}
			}
			return found, nil
		},
	})
	value, err := orders.Get(ctx, orderID{"a:b", 1})
	if value != "one {a:b 1}" || err != nil {
		t.Errorf("Get: %q, %v", value, err)
	}
	if value, ok := Stored(t, server, Prefix+"a%3Ab:1"); value != "one {a:b 1}" || !ok {
		t.Errorf("Redis holds %q, %v", value, ok)
	}
	Check(t, orders.Set(ctx, orderID{"a", 2}, "set"))
	all, err := orders.GetMany(ctx, []orderID{{"a:b", 1}, {"a", 2}, {"a", 3}, {"a", 0}})
	want := map[orderID]string{{"a:b", 1}: "one {a:b 1}", {"a", 2}: "set", {"a", 3}: "many {a 3}"}
	if !maps.Equal(all, want) || err != nil {
		t.Errorf("GetMany: %v, %v", all, err)
	}
	Check(t, orders.Delete(ctx, orderID{"a", 2}))
	Check(t, orders.Invalidate(ctx, orderID{"a", 3}, orderID{"a:b", 1}))
	for _, text := range []string{"a%3Ab:1", "a:2", "a:3"} {
		if value, ok := Stored(t, server, Prefix+text); ok {
			t.Errorf("Redis still holds %q under %q", value, text)
		}
	}
}

// An earlier release of the program may have had other keys under the same prefix.
func TestTextThatIsNoKeyReachesNoFunction(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		_, err := nearcache.NewTagged(client, nearcache.ConfigOf[orderID, int]{Prefix: Prefix, TTL: nearcache.DefaultTTL}, func(id orderID) []string {
			t.Errorf("the tags function got %v", id)
			return nil
		})
		Check(t, err)
		Check(t, client.Invalidate(t.Context(), Prefix+"42", Prefix+"acme:042"))
	})
}

// Tags are made of a typed key, too.
func TestTaggedOf(t *testing.T) {
	t.Parallel()
	bus, err := broadcast.New(broadcast.Options{Transport: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	client := Open(t, nearcache.Options{Bus: bus})
	loads := 0
	orders, err := nearcache.NewTagged(client, nearcache.ConfigOf[orderID, int]{
		Name: "orders", Prefix: "order:",
		Load: func(context.Context, orderID) (int, error) { loads++; return loads, nil },
	}, func(id orderID) []string { return []string{"tenant:" + id.Tenant} })
	Check(t, err)
	ctx := Bounded(t)
	for i, want := range []int{1, 2} {
		if got, err := orders.Get(ctx, orderID{"acme", 1}); got != want || err != nil {
			t.Errorf("read %d: %d, %v, want %d", i, got, err, want)
		}
		Check(t, orders.InvalidateTag(ctx, "tenant:acme"))
	}
}

// "ACME" and "acme" are one key. If a read took its tags from the former, InvalidateTag would miss the item.
func TestTagsComeFromTheKeyThatTheTextNames(t *testing.T) {
	type key struct {
		Tenant caseless
		Number int
	}
	Virtual(t, func(t *testing.T) {
		ctx, client, source := t.Context(), Open(t, OptionsFor(StartMemory(t))), new(Versions)
		config := cachetest.WithKeys[key](nearcache.Config[string]{Prefix: Prefix, Load: source.Load})
		items, err := nearcache.NewTagged(client, config, func(k key) []string {
			if k.Tenant != "acme" {
				t.Errorf("the tags function got %v", k)
			}
			return []string{string(k.Tenant)}
		})
		Check(t, err)
		for _, want := range []string{"0 acme:1", "1 acme:1"} {
			if got, err := items.Get(ctx, key{"ACME", 1}); got != want {
				t.Errorf("got %q, %v; want %q", got, err, want)
			}
			source.Now.Add(1)
			Check(t, items.InvalidateTag(ctx, "acme"))
		}
	})
}

// This test is not parallel, because AllocsPerRun counts the allocations of all goroutines.
func TestTagsAddNoAllocationToATypedHit(t *testing.T) {
	VirtualAlone(t, func(t *testing.T) {
		ctx, key, tags := t.Context(), orderID{"acme", 1}, []string{"acme"}
		allocations := func(get func(context.Context, orderID, ...nearcache.ReadOption) (string, error)) float64 {
			for range 3 {
				_, err := get(ctx, key)
				Check(t, err)
				time.Sleep(time.Second)
			}
			return testing.AllocsPerRun(100, func() { _, _ = get(ctx, key) })
		}
		config := cachetest.WithKeys[orderID](nearcache.Config[string]{Prefix: Prefix, Load: Always("v")})
		plain := NewCache(t, Open(t, OptionsFor(StartMemory(t))), config)
		tagged, err := nearcache.NewTagged(Open(t, OptionsFor(StartMemory(t))), config, func(orderID) []string { return tags })
		Check(t, err)
		if with, without := allocations(tagged.Get), allocations(plain.Get); with > without {
			t.Errorf("a hit allocates %v times with tags, and %v times without", with, without)
		}
	})
}
