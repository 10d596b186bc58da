package read_test

import (
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

type ware struct {
	SKU    string
	Price  *int
	Tags   []string
	Prices map[string]int
}

func newWare() *ware {
	return &ware{"A", new(1000), []string{"new", "blue"}, map[string]int{"EUR": 1000}}
}

func loadWare(context.Context, string) (*ware, error) { return newWare(), nil }

// discount fails the test unless a ware is as it was loaded. It then overwrites all of it.
func discount(t *testing.T, w *ware, err error) {
	t.Helper()
	if err != nil || !reflect.DeepEqual(w, newWare()) {
		t.Errorf("a reader gets %+v, %v", w, err)
		return
	}
	w.SKU, *w.Price, w.Tags[0], w.Prices["EUR"] = "B", 900, "used", 900
}

// A wareCodec is a program's own codec, which makes readers decode their values.
type wareCodec struct {
	decoded atomic.Int64
	broken  atomic.Bool
}

func (c *wareCodec) codec() nearcache.Codec[*ware] {
	return nearcache.Codec[*ware]{
		Encode: func(w *ware) ([]byte, error) { return json.Marshal(w) },
		Decode: func(data []byte) (w *ware, err error) {
			if c.decoded.Add(1); c.broken.Load() {
				panic("the key service is down")
			}
			err = json.Unmarshal(data, &w)
			return w, err
		},
	}
}

// eachWay runs a test for each way to make a reader's value. made counts the values that the user's code has made.
func eachWay(t *testing.T, test func(t *testing.T, config nearcache.Config[*ware], made *atomic.Int64)) {
	RunVirtual(t, "copied", func(t *testing.T) { test(t, nearcache.Config[*ware]{Load: loadWare}, nil) })
	RunVirtual(t, "decoded", func(t *testing.T) {
		var own wareCodec
		test(t, nearcache.Config[*ware]{Load: loadWare, Codec: own.codec()}, &own.decoded)
	})
	RunVirtual(t, "cloned", func(t *testing.T) {
		var clones atomic.Int64
		clone := func(*ware) *ware { clones.Add(1); return newWare() }
		test(t, nearcache.Config[*ware]{Load: loadWare, Clone: clone}, &clones)
	})
}

// wareReads returns each call that hands out an item, for a plain cache, a tagged one and one with typed keys.
func wareReads(t *testing.T, config nearcache.Config[*ware]) map[string]func(context.Context) (*ware, error) {
	client := Open(t, OptionsFor(StartMemory(t)))
	named := func(name string) nearcache.Config[*ware] {
		config.Name, config.Prefix = name, Prefix+name+":"
		return config
	}
	tagged, err := nearcache.NewTagged(client, named("tagged"), func(string) []string { return []string{"shop"} })
	Check(t, err)
	typed := NewTyped(t, client, named("typed"))
	reads := map[string]func(context.Context) (*ware, error){
		"typed Get": func(ctx context.Context) (*ware, error) { return typed.Get(ctx, "1") },
		"typed GetMany": func(ctx context.Context) (*ware, error) {
			wares, err := typed.GetMany(ctx, []string{"2", "2"})
			return wares["2"], err
		},
	}
	loadMany := func(_ context.Context, keys []string) (map[string]*ware, error) {
		return map[string]*ware{keys[0]: newWare()}, nil
	}
	for name, cache := range map[string]*nearcache.Cache[*ware]{
		"plain": NewCache(t, client, named("plain")), "tagged": tagged.CacheOf,
	} {
		index, err := nearcache.NewIndex(client, cache, nearcache.IndexConfig[string, string, *ware]{
			Prefix: Prefix + name + "-sku:",
			Find:   func(_ context.Context, sku string) (string, string, error) { return "7", sku, nil },
			Keys:   func(w *ware) []string { return []string{w.SKU} },
		})
		Check(t, err)
		reads[name+" Get"] = func(ctx context.Context) (*ware, error) { return cache.Get(ctx, "1") }
		reads[name+" GetFunc"] = func(ctx context.Context) (*ware, error) { return cache.GetFunc(ctx, "2", loadWare) }
		reads[name+" GetItem"] = func(ctx context.Context) (*ware, error) {
			item, err := cache.GetItem(ctx, "3")
			return item.Value, err
		}
		reads[name+" GetItemFunc"] = func(ctx context.Context) (*ware, error) {
			item, err := cache.GetItemFunc(ctx, "4", loadWare)
			return item.Value, err
		}
		reads[name+" GetMany"] = func(ctx context.Context) (*ware, error) {
			wares, err := cache.GetMany(ctx, []string{"5", "5"})
			return wares["5"], err
		}
		reads[name+" GetManyFunc"] = func(ctx context.Context) (*ware, error) {
			wares, err := cache.GetManyFunc(ctx, []string{"6", "6"}, loadMany)
			return wares["6"], err
		}
		reads[name+" Index.Get"] = func(ctx context.Context) (*ware, error) { return index.Get(ctx, "A") }
		reads[name+" Index.GetMany"] = func(ctx context.Context) (*ware, error) {
			wares, err := index.GetMany(ctx, []string{"A", "A"})
			return wares["A"], err
		}
	}
	return reads
}

func TestEachCallGivesItsReaderOneOwnValue(t *testing.T) {
	eachWay(t, func(t *testing.T, config nearcache.Config[*ware], made *atomic.Int64) {
		for name, read := range wareReads(t, config) {
			t.Log(name)
			for range 4 { // a load, a fetch and hits
				w, err := read(t.Context())
				discount(t, w, err)
				time.Sleep(time.Second)
			}
			if made == nil {
				continue
			}
			before := made.Load()
			if _, err := read(t.Context()); err != nil || made.Load()-before != 1 {
				t.Errorf("%s: a hit has made %d values; error: %v", name, made.Load()-before, err)
			}
		}
	})
}

func TestShareValuesSharesInEachCall(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		for name, read := range wareReads(t, nearcache.Config[*ware]{Load: loadWare, ShareValues: true}) {
			var wares [4]*ware
			for i := range wares {
				wares[i], _ = read(t.Context())
				time.Sleep(time.Second)
			}
			if wares[2] == nil || wares[2] != wares[3] {
				t.Errorf("%s: two hits return %p and %p", name, wares[2], wares[3])
			}
		}
	})
}

func TestReadersOfOneLoadGetOwnValues(t *testing.T) {
	eachWay(t, func(t *testing.T, config nearcache.Config[*ware], _ *atomic.Int64) {
		config.Load = func(context.Context, string) (*ware, error) {
			time.Sleep(50 * time.Millisecond)
			return newWare(), nil
		}
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), config)
		var readers sync.WaitGroup
		for range 8 {
			readers.Go(func() {
				w, err := cache.Get(t.Context(), "1")
				discount(t, w, err)
			})
		}
		readers.Wait()
	})
}

func TestLastGoodAndPreviousValuesAreOwn(t *testing.T) {
	eachWay(t, func(t *testing.T, config nearcache.Config[*ware], _ *atomic.Int64) {
		var failures atomic.Int64
		config.TTL, config.FailSafe = time.Second, nearcache.FailSafe{MaxAge: time.Hour}
		config.Load = func(ctx context.Context, _ string) (*ware, error) {
			previous, known := nearcache.Previous[*ware](ctx)
			if !known {
				return newWare(), nil
			}
			discount(t, previous, nil)
			failures.Add(1)
			return nil, errors.New("the database is down")
		}
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), config)
		for range 4 {
			w, err := cache.Get(t.Context(), "1")
			discount(t, w, err)
			time.Sleep(time.Minute)
		}
		if failures.Load() != 3 {
			t.Errorf("%d loads had a previous value", failures.Load())
		}
	})
}

func TestOtherCodeGetsOwnValues(t *testing.T) {
	eachWay(t, func(t *testing.T, config nearcache.Config[*ware], _ *atomic.Int64) {
		client := Open(t, OptionsFor(StartMemory(t)))
		config.FailSafe.MaxAge = time.Hour
		cache := NewCache(t, client, config)
		offers, err := derived.New(client, derived.Config[int, int]{
			Name: "offers",
			Compute: func(ctx context.Context, _ int) (int, error) {
				w, err := cache.Get(ctx, "1")
				discount(t, w, err)
				return 0, err
			},
		})
		Check(t, err)
		for member := range 4 {
			_, err := offers.Get(t.Context(), member)
			Check(t, err)
			updated, err := cache.Update(t.Context(), "1", func(w *ware, _ bool) (*ware, error) {
				discount(t, w, nil)
				return newWare(), nil
			})
			discount(t, updated, err)
			time.Sleep(time.Second)
			discount(t, Get(t, cache, "1"), nil)
		}
	})
}

// While Redis is down, L1 keeps a load's own result, and a reload with equal bytes takes the former value.
func TestValuesAreOwnInAnOutage(t *testing.T) {
	eachWay(t, func(t *testing.T, config nearcache.Config[*ware], _ *atomic.Int64) {
		server := StartMemory(t)
		cache := NewCache(t, Open(t, OptionsFor(server)), config)
		for i := range 30 {
			if i == 4 {
				server.Kill()
			}
			discount(t, Get(t, cache, "1"), nil)
			time.Sleep(300 * time.Millisecond)
		}
	})
}

// hitOf returns the result of a read that L1 answers.
func hitOf[V any](t *testing.T, cache *nearcache.Cache[V]) V {
	t.Helper()
	for range 2 {
		Get(t, cache, "1")
		time.Sleep(time.Second)
	}
	if !InLocal(cache, "1") {
		t.Fatal("L1 lacks the item")
	}
	return Get(t, cache, "1")
}

func always[V any](value V) func(context.Context, string) (V, error) {
	return func(context.Context, string) (V, error) { return value, nil }
}

func TestHitOutlivesItsCodec(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var own wareCodec
		var logs Logs
		options := OptionsFor(StartMemory(t))
		options.Logger = logs.Logger()
		cache := NewCache(t, Open(t, options), nearcache.Config[*ware]{Load: loadWare, Codec: own.codec()})
		hitOf(t, cache)
		own.broken.Store(true)
		if w := Get(t, cache, "1"); !reflect.DeepEqual(w, newWare()) || !strings.Contains(logs.String(), "a second time") {
			t.Errorf("a reader gets %+v, and the log has %s", w, &logs)
		}
	})
}

// A decoder may keep its argument, so a reader can reach those bytes.
func TestDecodedValueSharesNoBytes(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), nearcache.Config[*[]byte]{
			Load: always(new([]byte("abc"))),
			Codec: nearcache.Codec[*[]byte]{
				Encode: func(value *[]byte) ([]byte, error) { return *value, nil },
				Decode: func(data []byte) (*[]byte, error) { return &data, nil },
			},
		})
		clear(*hitOf(t, cache))
		if got := string(*Get(t, cache, "1")); got != "abc" {
			t.Errorf("the next reader gets %q", got)
		}
	})
}

func TestBytesForDecodingAreCharged(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const length = 4000
		charge := func(shared bool) int64 {
			cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), nearcache.Config[*ware]{
				Load: always(&ware{SKU: strings.Repeat("a", length)}), Codec: new(wareCodec).codec(), ShareValues: shared,
			})
			hitOf(t, cache)
			return cache.Explain(t.Context(), "1").Local.Cost
		}
		if more := charge(false) - charge(true); more < length || more > length+length/10 {
			t.Errorf("%d bytes were charged as %d", length, more)
		}
	})
}

func TestExplainNamesTheWayOfValues(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		type config = nearcache.Config[*ware]
		open := func() *nearcache.Client { return Open(t, OptionsFor(StartMemory(t))) }
		explain := func(client *nearcache.Client, c config) nearcache.Explanation {
			c.Load = loadWare
			return NewCache(t, client, c).Explain(t.Context(), "1")
		}
		flat := NewCache(t, open(), nearcache.Config[time.Time]{Load: always(time.Now())})
		for _, test := range []struct {
			want string
			nearcache.Explanation
		}{
			{"assigned", flat.Explain(t.Context(), "1")},
			{"copied", explain(open(), config{})},
			{"copied", explain(open(), config{Codec: nearcache.JSON[*ware]()})},
			{"decoded", explain(open(), config{Codec: new(wareCodec).codec()})},
			{"cloned", explain(open(), config{Clone: func(w *ware) *ware { return w }})},
			{"shared", explain(open(), config{ShareValues: true})},
			{"shared", explain(nearcachetest.NewClient(t, nearcache.Options{Bus: new(broadcast.Bus)}), config{})},
		} {
			data, err := json.Marshal(test.Explanation)
			Check(t, err)
			if !strings.Contains(string(data), `"values":"`+test.want+`"`) ||
				!strings.Contains(test.String(), "values are "+test.want) {
				t.Errorf("%v and %s do not say %q", test.Explanation, data, test.want)
			}
		}
	})
}

func TestShareValuesConflictsWithClone(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		_, err := nearcache.New(Open(t, OptionsFor(StartMemory(t))), nearcache.Config[*ware]{
			Prefix: Prefix, Load: loadWare, ShareValues: true, Clone: func(w *ware) *ware { return w },
		})
		Mentions(t, err, "ShareValues", "keep Clone")
	})
}

// wantWarnings reads an item several times, and counts the warnings about slow copies.
func wantWarnings[V any](t *testing.T, name string, want int, config nearcache.Config[V]) {
	RunVirtual(t, name, func(t *testing.T) {
		var logs Logs
		options := OptionsFor(StartMemory(t))
		options.Logger, config.Name = logs.Logger(), "catalog"
		hitOf(t, NewCache(t, Open(t, options), config))
		log := logs.String()
		if strings.Count(log, "set Config.ShareValues") != want || strings.Count(log, "cache=catalog") != want {
			t.Errorf("want %d warnings, got %s", want, log)
		}
	})
}

func TestLogNamesACacheWithSlowCopiesOnce(t *testing.T) {
	type prices = map[int]int
	table := func(n int) func(context.Context, string) (prices, error) {
		all := make(prices)
		for i := range n {
			all[i] = i
		}
		return always(all)
	}
	text, own := strings.Repeat("a", 1<<20), new(wareCodec).codec()
	wantWarnings(t, "a large map", 1, nearcache.Config[prices]{Load: table(7000)})
	wantWarnings(t, "a small map", 0, nearcache.Config[prices]{Load: table(200)})
	wantWarnings(t, "a shared map", 0, nearcache.Config[prices]{Load: table(7000), ShareValues: true})
	wantWarnings(t, "bytes", 1, nearcache.Config[[]byte]{Load: always([]byte(text)), Codec: nearcache.Bytes()})
	wantWarnings(t, "a string is not copied", 0, nearcache.Config[*ware]{Load: always(&ware{SKU: text})})
	wantWarnings(t, "a long decoding", 1, nearcache.Config[*ware]{Load: always(&ware{SKU: text[:9000]}), Codec: own})
	wantWarnings(t, "a short decoding", 0, nearcache.Config[*ware]{Load: loadWare, Codec: own})
}
