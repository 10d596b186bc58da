package write_test

import (
	"bytes"
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

type (
	oldProduct struct{ Price int }
	newProduct struct{ Price string }
)

// A release is some nodes that run the same program. It shows its values as numbers.
type release struct {
	loads *atomic.Int64
	read  []func(t *testing.T, key string) int // all ways to read, on each node
	set   func(t *testing.T, key string, value int)
	add   func(t *testing.T, key string, more int)
	drop  func(t *testing.T, key string)
}

// releaseOf starts two nodes of a program whose values are of the type V.
func releaseOf[V any](t *testing.T, server *redistest.Server, price *atomic.Int64, version string, of func(int) V, number func(V) int) release {
	r := release{loads: new(atomic.Int64)}
	for range 2 {
		cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[V]{Version: version, Load: func(context.Context, string) (V, error) {
			r.loads.Add(1)
			return of(int(price.Load())), nil
		}})
		r.read = append(r.read, func(t *testing.T, key string) int {
			value, err := cache.Get(t.Context(), key, nearcache.Fresh())
			Check(t, err)
			return number(value)
		}, func(t *testing.T, key string) int {
			items, err := cache.GetMany(t.Context(), []string{key}, nearcache.BypassL1)
			Check(t, err)
			return number(items[key])
		})
		r.set = func(t *testing.T, key string, value int) { Check(t, cache.Set(t.Context(), key, of(value))) }
		r.add = func(t *testing.T, key string, more int) {
			_, err := cache.Update(t.Context(), key, func(current V, _ bool) (V, error) { return of(number(current) + more), nil })
			Check(t, err)
		}
		r.drop = func(t *testing.T, key string) { Check(t, cache.Delete(t.Context(), key)) }
	}
	return r
}

// The type of a field changes. Each release loads an item once, and whatever anybody writes reaches both, with versions and without.
func TestRolloutOfAnotherType(t *testing.T) {
	t.Parallel()
	for name, versions := range map[string][2]string{
		"without versions":     {"", ""},
		"the first version":    {"", nearcache.VersionOf[newProduct]()},
		"from one to the next": {nearcache.VersionOf[oldProduct](), nearcache.VersionOf[newProduct]()},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Config{})
			var price atomic.Int64
			before := releaseOf(t, server, &price, versions[0], func(n int) oldProduct { return oldProduct{n} }, func(p oldProduct) int { return p.Price })
			after := releaseOf(t, server, &price, versions[1], func(n int) newProduct { return newProduct{strconv.Itoa(n) + " EUR"} }, func(p newProduct) int {
				n, err := strconv.Atoi(p.Price[:len(p.Price)-len(" EUR")])
				Check(t, err)
				return n
			})
			all := []release{before, after}
			for i, change := range []func(){
				func() {},
				func() { price.Add(-1); before.add(t, "k", 1); price.Add(1) }, // from what Redis holds
				func() { price.Add(-1); after.add(t, "k", 1); price.Add(1) },
				func() { after.drop(t, "k") },
				func() { before.drop(t, "k") },
				func() { after.set(t, "k", int(price.Load())) },
				func() { before.set(t, "k", int(price.Load())) },
				func() { server.Do(t, "DEL", Prefix+"k") },
			} {
				price.Store(int64(i + 1))
				change()
				for range 3 {
					for _, r := range all {
						for _, read := range r.read {
							if got := read(t, "k"); got != i+1 {
								t.Fatalf("after change %d: %d", i, got)
							}
						}
					}
				}
				for n, r := range all {
					if loads := r.loads.Swap(0); loads > 1 {
						t.Errorf("after change %d, 12 reads by release %d: %d loads", i, n, loads)
					}
				}
			}
		})
	}
}

// packed is JSON behind another form, as compress.Zstd makes it.
func packed[V any]() nearcache.Codec[V] {
	inner := nearcache.JSON[V]()
	return nearcache.Codec[V]{
		Encode: func(value V) ([]byte, error) {
			data, err := inner.Encode(value)
			return append([]byte("packed "), data...), err
		},
		Decode: func(data []byte) (V, error) { return inner.Decode(bytes.TrimPrefix(data, []byte("packed "))) },
	}
}

func TestRolloutOfAnotherTypeBehindACodec(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	var loads atomic.Int64
	before := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[oldProduct]{Codec: packed[oldProduct](), Load: func(context.Context, string) (oldProduct, error) {
		loads.Add(1)
		return oldProduct{1}, nil
	}})
	after := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[newProduct]{Codec: packed[newProduct](), Load: func(context.Context, string) (newProduct, error) {
		loads.Add(1)
		return newProduct{"1 EUR"}, nil
	}})
	for range 10 {
		Want(t, before, "k", oldProduct{1}, nearcache.Fresh())
		Want(t, after, "k", newProduct{"1 EUR"}, nearcache.Fresh())
	}
	if n := loads.Load(); n != 2 {
		t.Errorf("%d loads", n)
	}
}

type (
	node   struct{ Next *node }
	author struct {
		Name string `json:"name"`
		Born int
		note string
	}
	renamed struct {
		Name string `json:"title"`
		Born int
	}
	same struct {
		Name string `json:"name"`
		Born int
	}
)

func TestVersionOf(t *testing.T) {
	t.Parallel()
	_ = author{}.note
	if nearcache.VersionOf[author]() != nearcache.VersionOf[*same]() {
		t.Error("the name of a type, a pointer to it and what codecs do not see give it another version")
	}
	seen := make(map[string]int)
	for i, version := range []string{
		nearcache.VersionOf[author](), nearcache.VersionOf[renamed](), nearcache.VersionOf[[]author](), nearcache.VersionOf[map[string]author](),
		nearcache.VersionOf[map[string][]author](), nearcache.VersionOf[node](), nearcache.VersionOf[[2]author](), nearcache.VersionOf[string](), nearcache.VersionOf[int](),
	} {
		if other, ok := seen[version]; ok || version == "" || len(version) > 64 {
			t.Errorf("type %d has the version %q of type %d", i, version, other)
		}
		seen[version] = i
	}
	// Redis holds what other releases have stored under such versions.
	if version := nearcache.VersionOf[struct {
		Name  string `json:"name"`
		Next  []*float64
		Flags map[string][2]bool
		At    time.Time
	}](); version != "1zOG6Ltf0KOK" {
		t.Errorf("the version of a type has become %q", version)
	}
}
