package read_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// limited is a cache with MaxConcurrentLoads whose loader takes a second.
type limited struct {
	*nearcache.Cache[string]
	server Redis
	client *nearcache.Client

	mu            sync.Mutex
	begun         []string
	running, most int
}

func startLimited(t *testing.T, limit int) *limited {
	l := &limited{server: StartRedis(t)}
	l.client = Open(t, OptionsFor(l.server))
	l.Cache = NewCache(t, l.client, nearcache.Config[string]{
		Codec: nearcache.String(), MaxConcurrentLoads: limit, DetachedRefresh: true, RefreshAhead: 0.9,
		Load: func(_ context.Context, key string) (string, error) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.running++
			l.begun, l.most = append(l.begun, key), max(l.most, l.running)
			l.mu.Unlock()
			time.Sleep(time.Second)
			l.mu.Lock()
			l.running--
			return "v", nil
		},
	})
	return l
}

func (l *limited) loads() (begun []string, mostAtOnce int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.begun), l.most
}

func TestMaxConcurrentLoads(t *testing.T) {
	t.Parallel()
	RunVirtual(t, "limits all callers", func(t *testing.T) {
		l := startLimited(t, 2)
		var answers []<-chan Answer
		for _, key := range Numbered("k", 7) {
			answers = append(answers, Reading(t.Context(), l.Cache, key))
		}
		time.Sleep(query)
		if n := StatsOf(l.client).LoadsQueued; n != 5 {
			t.Errorf("%d loads are queued", n)
		}
		if items, err := l.GetMany(t.Context(), Numbered("many", 3)); len(items) != 3 || err != nil {
			t.Errorf("GetMany: %q, %v", items, err)
		}
		for _, answer := range answers {
			Check(t, Receive(t, "a read ends", answer).Err)
		}
		if begun, most := l.loads(); len(begun) != 10 || most != 2 || StatsOf(l.client).LoadsQueued != 0 {
			t.Errorf("loads of %q, %d at once; %+v", begun, most, StatsOf(l.client))
		}
	})

	RunVirtual(t, "serves reads before refreshes", func(t *testing.T) {
		l := startLimited(t, 1)
		Check(t, l.Set(t.Context(), "due", "old", nearcache.TTL(time.Minute)))
		becomeDue()
		Reading(t.Context(), l.Cache, "first")
		time.Sleep(query)
		Want(t, l.Cache, "due", "old")
		time.Sleep(10 * query)
		Want(t, l.Cache, "second", "v")
		time.Sleep(2 * time.Second)
		if begun, _ := l.loads(); !slices.Equal(begun, []string{"first", "second", "due"}) {
			t.Errorf("loads of %q", begun)
		}
	})

	RunVirtual(t, "queues without a lease until the deadline", func(t *testing.T) {
		l := startLimited(t, 1)
		Reading(t.Context(), l.Cache, "first")
		time.Sleep(query)
		ctx, cancel := context.WithTimeout(t.Context(), 2*query)
		defer cancel()
		began, queued := time.Now(), Reading(ctx, l.Cache, "queued")
		time.Sleep(query)
		if value, ok := Stored(t, l.server, Prefix+"queued"); ok {
			t.Errorf("Redis holds %q for a load that is queued", value)
		}
		if a := Receive(t, "the read ends", queued); !errors.Is(a.Err, context.DeadlineExceeded) || time.Since(began) > 2*query {
			t.Errorf("%+v after %v", a, time.Since(began))
		}
		time.Sleep(2 * time.Second)
		if begun, _ := l.loads(); len(begun) != 1 {
			t.Errorf("loads of %q", begun)
		}
	})

	// A key such as "x:b" needs the item "x" of the cache b.
	for name, keys := range map[string]map[string]string{
		"nested loaders":          {"a": "x:a"},
		"mutually nested loaders": {"a": "x:b", "b": "y:a"},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			client := Open(t, OptionsFor(StartRedis(t)))
			caches := make(map[string]*nearcache.Cache[string])
			for _, name := range []string{"a", "b"} {
				caches[name] = NewCache(t, client, nearcache.Config[string]{
					Name: name, Prefix: Prefix + name + ":", MaxConcurrentLoads: 1,
					Load: func(ctx context.Context, key string) (string, error) {
						time.Sleep(query)
						if inner, of, nested := strings.Cut(key, ":"); nested {
							return caches[of].Get(ctx, inner)
						}
						return "v", nil
					},
				})
			}
			began := time.Now()
			var answers []<-chan Answer
			for cache, key := range keys {
				answers = append(answers, Reading(t.Context(), caches[cache], key))
			}
			for _, answer := range answers {
				if a := Receive(t, "a read ends", answer); a.Value != "v" || a.Err != nil || time.Since(began) > 3*query {
					t.Errorf("%+v after %v", a, time.Since(began))
				}
			}
		})
	}
}
