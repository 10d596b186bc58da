package overload_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

var sharedAndScoped = map[string]bool{"shared": false, "RequestScoped": true}

// holdLease lets a live node begin a load of the item "k".
func holdLease(t *testing.T, server interface{ Addr() string }, db *source) {
	holder := newNode(t, server, nearcache.Config[string]{Load: db.load})
	begin(t, func() { _, _ = holder.Get(t.Context(), "k") })
}

func TestNodeWithoutDatabaseFailsNoReadOfAnotherNode(t *testing.T) {
	for name, scoped := range sharedAndScoped {
		RunVirtual(t, name, func(t *testing.T) {
			db, server := &source{took: 20 * ms}, StartMemory(t)
			cache := newNode(t, server, nearcache.Config[string]{Load: db.load, RequestScoped: scoped})
			Want(t, cache, "usual", "usual")
			holdLease(t, server, &source{took: time.Hour})
			var readers sync.WaitGroup
			for range 600 {
				readers.Go(func() { Check(t, errorOf(cache.Get(within(t, 500*ms), "k"))) })
				time.Sleep(5 * ms)
				if n := db.running.Load(); n > 1 {
					t.Fatalf("%d hedged loads run at once", n)
				}
			}
			readers.Wait()
			if n := db.queries.Load() - 1; n > 3 {
				t.Errorf("%d hedged loads in three seconds, want one for each MaxStaleness", n)
			}
		})
	}
}

// The holder's load takes 900 ms, and the reader has a second.
func TestLeaseIsHedgedOnlyWhenFarOverdue(t *testing.T) {
	for _, test := range []struct {
		usual, deadline time.Duration // 0 is none
		hedges          int64
	}{
		{usual: 0, deadline: time.Second},
		{usual: 95 * ms, deadline: time.Second},
		{usual: 5 * ms, deadline: 2 * time.Second},
		{usual: 5 * ms},
		{usual: 80 * ms, deadline: time.Second, hedges: 1},
	} {
		RunVirtual(t, fmt.Sprint(test), func(t *testing.T) {
			slow, server := &source{took: 900 * ms}, StartMemory(t)
			cache := newNode(t, server, nearcache.Config[string]{
				Load: func(ctx context.Context, key string) (string, error) {
					if key == "usual" {
						return (&source{took: test.usual}).load(ctx, key)
					}
					return slow.load(ctx, key)
				},
			})
			if test.usual > 0 {
				Want(t, cache, "usual", "usual")
			}
			holdLease(t, server, slow)
			ctx := t.Context()
			if test.deadline > 0 {
				ctx = within(t, test.deadline)
			}
			began := time.Now()
			Check(t, errorOf(cache.Get(ctx, "k")))
			if took, hedges := time.Since(began), slow.queries.Load()-1; took > slow.took || hedges != test.hedges {
				t.Errorf("the read took %v and made %d hedged loads, want %d", took, hedges, test.hedges)
			}
		})
	}
}

// The usual time stays at that of the first load, because all later loads are overdue.
func TestOneFastLoadDoesNotMakeEveryLeaseFarOverdue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, server := &source{took: ms}, StartMemory(t)
		cache := newNode(t, server, nearcache.Config[string]{Load: db.load})
		Want(t, cache, "fast", "fast")
		db.took = 300 * ms
		Want(t, cache, "ordinary", "ordinary")
		holdLease(t, server, db)
		Check(t, errorOf(cache.Get(within(t, 400*ms), "k")))
		if n := db.queries.Load(); n != 3 {
			t.Errorf("three items took %d queries", n)
		}
	})
}

func TestFarOverdueWriteIsNotHedged(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, server := &source{took: ms}, StartMemory(t)
		cache := newNode(t, server, nearcache.Config[string]{Load: db.load})
		Want(t, cache, "usual", "usual")
		server.Do(t, "SET", Prefix+"k", l2.NewWriteMarker(""), "PX", "6000")
		Mentions(t, errorOf(cache.Get(within(t, 3*time.Second), "k")), "deadline")
		if n := db.queries.Load() - 1; n != 0 {
			t.Errorf("%d hedged loads", n)
		}
	})
}

func TestReadersBehindADeadNodeShareOneLoadSoon(t *testing.T) {
	for name, scoped := range sharedAndScoped {
		for _, deadline := range []time.Duration{0, time.Minute} {
			RunVirtual(t, fmt.Sprint(name, "/", deadline), func(t *testing.T) {
				db, server := &source{took: 200 * ms}, StartMemory(t)
				proxy := StartProxy(t, server)
				holdLease(t, proxy, &source{took: time.Hour})
				proxy.Hold(DataRequests)
				defer proxy.Release(DataRequests)
				cache := newNode(t, server, nearcache.Config[string]{Load: db.load, RequestScoped: scoped})
				ctx, began := t.Context(), time.Now()
				if deadline > 0 {
					ctx = within(t, deadline)
				}
				var readers sync.WaitGroup
				for range 50 {
					readers.Go(func() { Check(t, errorOf(cache.Get(ctx, "k"))) })
					time.Sleep(10 * ms)
				}
				readers.Wait()
				if took, queries := time.Since(began), db.queries.Load(); took > 1500*ms || queries != 1 {
					t.Errorf("the reads took %v and %d queries", took, queries)
				}
			})
		}
	}
}

// The lease ends while the reader's hedged load runs. Both loads may use one transaction, which the cache cannot see.
func TestScopedLoadsOfOneReaderDoNotOverlapOrOutliveIt(t *testing.T) {
	for _, deadline := range []time.Duration{700 * ms, 1200 * ms} {
		RunVirtual(t, deadline.String(), func(t *testing.T) {
			db, server := &source{took: 500 * ms}, StartMemory(t)
			cache := newNode(t, server, nearcache.Config[string]{
				RequestScoped: true,
				Load: func(ctx context.Context, key string) (string, error) {
					if db.running.Load() > 0 {
						t.Error("two loads of one reader overlap")
					}
					return db.load(ctx, key)
				},
			})
			server.Do(t, "SET", Prefix+"k", l2.NewLease(""), "PX", "650")
			_, err := cache.Get(within(t, deadline), "k")
			if inTime := deadline/2+db.took < deadline; inTime != (err == nil) || db.running.Load() != 0 {
				t.Errorf("the read returned %v, and %d loads still run", err, db.running.Load())
			}
		})
	}
}
