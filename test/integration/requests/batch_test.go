package requests_test

import (
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
)

func TestAbsentInputHidesOnlyItsOwnItem(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		load := func(_ context.Context, key string) (string, error) {
			if key == "7" {
				return "", nearcache.ErrNotFound
			}
			return key, nil
		}
		customers := NewCache(t, client, nearcache.Config[string]{Name: "customers", Prefix: Prefix + "c:", Load: load})
		computed, err := derived.New(client, derived.Config[string, string]{Name: "computed", Compute: load})
		Check(t, err)
		keys := Numbered("", 32)
		Check(t, errorOf(customers.GetMany(t.Context(), keys)))
		mirrored, err := mirror.New(t.Context(), client, mirror.Config[string]{
			Name: "mirrored", Prefix: Prefix + "c:", AllowLoss: true,
		})
		Check(t, err)
		for name, input := range map[string]getter{"cache": customers, "derived": computed, "mirror": mirrored} {
			calls := 0
			orders := NewCache(t, client, nearcache.Config[string]{
				Name: name, Prefix: Prefix + name + ":", NegativeTTL: time.Minute,
				LoadMany: func(ctx context.Context, keys []string) (map[string]string, error) {
					calls++
					rows := make(map[string]string)
					for _, key := range keys {
						customer, err := input.Get(ctx, key)
						if err != nil {
							return nil, err
						}
						rows[key] = customer
					}
					return rows, nil
				},
			})
			if found, err := orders.GetMany(t.Context(), keys); len(found) != 31 || err != nil || calls > 11 {
				t.Errorf("%s: %d of 31 orders in %d calls, %v", name, len(found), calls, err)
			}
		}
	})
}

func TestOverlappingBatchesStayBatches(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const requests = 30
		server := StartMemory(t)
		var queries atomic.Int64
		config := nearcache.Config[string]{LoadMany: func(context.Context, []string) (map[string]string, error) {
			time.Sleep(10*time.Millisecond + time.Duration(queries.Add(1)%8)*time.Millisecond)
			return nil, nil
		}}
		var nodes []*nearcache.Cache[string]
		for range 3 {
			route, options := server.Server.NewRoute(), OptionsFor(server)
			route.SetLatency(200 * time.Microsecond)
			options.Redis.DialCtxFn = route.Option().DialCtxFn
			nodes = append(nodes, NewCache(t, Open(t, options), config))
		}
		random := rand.New(rand.NewPCG(1, 2))
		var running sync.WaitGroup
		for i := range requests {
			keys := lists.Map(random.Perm(400)[:100], strconv.Itoa)
			running.Go(func() {
				if found, err := nodes[i%len(nodes)].GetMany(t.Context(), keys); len(found) > 0 || err != nil {
					t.Error(found, err)
				}
			})
		}
		running.Wait()
		if n := queries.Load(); n > 2*requests {
			t.Errorf("%d calls of GetMany made %d queries", requests, n)
		}
	})
}
