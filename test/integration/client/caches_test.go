package client_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/flight"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// A push reaches every cache whose prefix the key begins with, however prefixes lie in each other, and no other cache.
func TestNestedPrefixes(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	// None ends with a separator, which would make the outer caches refuse its keys.
	prefixes := []string{"a", "a-", "a-b", "a-b-", "a-b-c-", "a-c", "a;", "a-b-d", "b", "b-", "a-b-c-d"}
	caches := make([]*nearcache.Cache[string], len(prefixes))
	for i, p := range prefixes {
		caches[i] = NewCache(t, client, nearcache.Config[string]{Name: p, Prefix: Prefix + p, Codec: nearcache.String()})
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range 100 {
		key := prefixes[random.IntN(len(prefixes))] + strings.Repeat("b-c"[random.IntN(3):], random.IntN(3)) + "x"
		server.Do(t, "SET", Prefix+key, "1")
		Fence(t, client)
		for i, p := range prefixes {
			if rest, ok := strings.CutPrefix(key, p); ok && rest != "" {
				Warm(t, caches[i], rest, "1")
			}
		}
		server.Do(t, "SET", Prefix+key, "2")
		Fence(t, client)
		for i, p := range prefixes {
			if rest, ok := strings.CutPrefix(key, p); ok && rest != "" && InLocal(caches[i], rest) {
				t.Fatalf("%q was written, and the cache of %q still holds it", key, p)
			}
		}
	}
}

// A cache that is closed frees its name, its prefix and its memory, and the others go on.
func TestCacheClose(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	loading := NewCheckpoint(t)
	config := nearcache.Config[string]{
		Name: "tenant", Prefix: Prefix + "tenant:", Codec: nearcache.String(), FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
		Load: func(ctx context.Context, key string) (string, error) {
			loading.Pass()
			return "v", ctx.Err()
		},
	}
	other := NewCache(t, client, nearcache.Config[string]{Name: "other", Prefix: Prefix + "other:", Codec: nearcache.String()})
	server.Do(t, "SET", Prefix+"other:k", "v")
	Warm(t, other, "k", "v")
	before := client.Stats().Local
	for i := range 3 {
		cache := NewCache(t, client, config)
		events := cache.Events(context.Background(), 100)
		Warm(t, cache, "k", "v")
		loading.Arm()
		reader := Reading(t.Context(), cache, fmt.Sprint("slow", i))
		Receive(t, "a load runs", loading.Reached)
		closed := make(chan error)
		go func() { closed <- cache.Close(context.Background()) }()
		Eventually(t, "new reads fail", func() bool { _, err := cache.Get(t.Context(), "k"); return errors.Is(err, nearcache.ErrClosed) })
		loading.Release()
		if got := Receive(t, "the load that ran", reader); got.Value != "v" || got.Err != nil {
			t.Errorf("its reader: %+v", got)
		}
		Check(t, Receive(t, "Close", closed))
		Check(t, cache.Close(t.Context()))
		for range events { // closed, or this does not end
		}
		_, err := cache.GetMany(t.Context(), []string{"k"})
		for what, err := range map[string]error{
			"GetMany": err, "Set": cache.Set(t.Context(), "k", "v"), "Delete": cache.Delete(t.Context(), "k"), "SetMany": cache.SetMany(t.Context(), map[string]string{"k": "v"}),
		} {
			if !errors.Is(err, nearcache.ErrClosed) {
				t.Errorf("%s after Close: %v", what, err)
			}
			Mentions(t, err, "tenant")
		}
		loading = NewCheckpoint(t)
	}
	Eventually(t, "the memory is free", func() bool {
		now := client.Stats().Local
		return now.Items == before.Items && now.Bytes == before.Bytes
	})
	Want(t, other, "k", "v")
}

// A Tagged that could not be made leaves nothing behind that is in the way of the next try, nor does one that was closed.
func TestNewTaggedAgain(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	tags := func(string) []string { return []string{"t"} }
	config := nearcache.Config[string]{Name: "test", Prefix: Prefix, Codec: nearcache.String(), TTL: -1}
	_, err := nearcache.NewTagged(client, config, tags)
	Mentions(t, err, "TTL")
	config.TTL = nearcache.DefaultTTL
	for range 2 {
		cache, err := nearcache.NewTagged(client, config, tags)
		Check(t, err)
		Check(t, cache.Set(t.Context(), "k", "v"))
		if value, err := cache.Get(t.Context(), "k"); value != "v" || err != nil {
			t.Errorf("%q, %v", value, err)
		}
		Check(t, cache.Close(t.Context()))
		if _, err := cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrClosed) {
			t.Errorf("after Close: %v", err)
		}
	}
}

// The handler knows the items of a Tagged by the keys that its users know.
func TestInspectHandlerOfTagged(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache, err := nearcache.NewTagged(client, nearcache.Config[string]{Name: "test", Prefix: Prefix, TTL: nearcache.DefaultTTL, Codec: nearcache.String()}, func(string) []string { return []string{"t"} })
	Check(t, err)
	Check(t, cache.Set(t.Context(), "k", "v"))
	for _, question := range []string{"/?cache=test&key=k", "/?key=" + Prefix + "k"} {
		Eventually(t, "L1 serves it, and the handler says so", func() bool {
			if _, err := cache.Get(t.Context(), "k"); err != nil {
				t.Fatal(err)
			}
			answer := httptest.NewRecorder()
			nearcache.InspectHandler(client).ServeHTTP(answer, httptest.NewRequest(http.MethodGet, question, nil))
			return strings.Contains(answer.Body.String(), `"tier":"local"`) && strings.Contains(answer.Body.String(), `"tags":["t"]`)
		})
	}
}

// Thousands of caches that nobody uses cost little memory, and the budget knows of it.
func TestManyCachesAreSmall(t *testing.T) {
	if testutil.RanInChild(t) {
		return
	}
	const caches, most = 2000, 8 << 20
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	held := make([]*nearcache.Cache[string], caches)
	before, bookedBefore := heapInUse(), client.Stats().Local.Bytes
	for i := range held {
		// NewCache would add the memory of the harness.
		cache, err := nearcache.New(client, nearcache.Config[string]{Name: fmt.Sprint("tenant", i), Prefix: fmt.Sprint(Prefix, "tenant:", i, ":"), TTL: nearcache.DefaultTTL, Codec: nearcache.String()})
		Check(t, err)
		held[i] = cache
	}
	grown, booked := heapInUse()-before, client.Stats().Local.Bytes-bookedBefore
	t.Logf("%d caches take %d KB, and %d KB of the budget", caches, grown>>10, booked>>10)
	if grown > most || booked < grown*3/4 || booked > grown*5/4 {
		t.Errorf("%d caches take %d bytes, and %d of the budget", caches, grown, booked)
	}
	for _, cache := range held {
		Check(t, cache.Close(t.Context()))
	}
	if left := client.Stats().Local.Bytes - bookedBefore; left != 0 {
		t.Errorf("%d bytes are still booked when all are closed", left)
	}
}

// The first miss makes the environments of its stages, which the budget counts until Close.
func TestFirstMissIsBooked(t *testing.T) {
	t.Parallel()
	client := Open(t, OptionsFor(redistest.Start(t, redistest.Config{})))
	booked := func() int64 { return client.Stats().Local.Bytes }
	empty := booked()
	cache, err := nearcache.New(client, nearcache.Config[string]{Name: "users", Prefix: Prefix, TTL: nearcache.DefaultTTL})
	Check(t, err)
	idle := booked()
	for range 2 {
		if _, err := cache.Get(t.Context(), "1", nearcache.NoStore); !errors.Is(err, nearcache.ErrNotFound) {
			t.Fatalf("got %v", err)
		}
		if grown, want := booked()-idle, int64(unsafe.Sizeof(flight.Env{})); grown != want {
			t.Errorf("misses have booked %d bytes, want %d", grown, want)
		}
	}
	Check(t, cache.Close(t.Context()))
	if left := booked() - empty; left != 0 {
		t.Errorf("%d bytes are still booked after Close", left)
	}
}

func heapInUse() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // what finalizers and pools held
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestConstructorsRefuseANilClient(t *testing.T) {
	t.Parallel()
	config := nearcache.Config[string]{Name: "users", Prefix: Prefix, TTL: nearcache.DefaultTTL}
	_, err := nearcache.New(nil, config)
	Mentions(t, err, `"users"`, "client is nil", "nearcache.Open")
	_, err = nearcache.NewTagged(nil, config, func(string) []string { return nil })
	Mentions(t, err, `"users"`, "client is nil", "nearcache.Open")
}
