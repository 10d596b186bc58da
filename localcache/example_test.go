package localcache_test

import (
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// A value that was fetched before an invalidation is never served after it. That holds even if the invalidation
// overtakes a slow fetch.
func Example() {
	cache, err := localcache.New(localcache.Options{MaxBytes: 16 << 20})
	if err != nil {
		panic(err)
	}
	defer cache.Close()
	users := localcache.NewView[string](cache, "users")
	server := cache.NewShard()
	server.Renew(localcache.Now()) // the tracking connection is live

	database := map[string]string{"42": "Ada"}
	key := users.Key("42")
	get := func() {
		now := localcache.Now()
		if name, result := users.Get(key, now, now.Add(-time.Minute)); result == localcache.Hit {
			fmt.Println("hit:", *name)
			return
		}
		token := users.Token(key, server) // before the fetch
		name := database["42"]
		filled := users.Fill(key, token, name, now.Add(time.Hour), int64(len(name)))
		fmt.Println("miss:", name, filled)
	}
	get()
	get()

	slow := users.Token(key, server)
	fetched := database["42"]
	database["42"] = "Grace"
	fmt.Println("announced, removed:", users.Invalidate(key, localcache.Tracking))
	fmt.Println("the slow fetch:", users.Fill(key, slow, fetched, localcache.Never, int64(len(fetched))))
	get()
	get()

	server.Suspend() // the connection is lost, so invalidations may be missed
	get()
	// Output:
	// miss: Ada filled
	// hit: Ada
	// announced, removed: true
	// the slow fetch: invalidated
	// miss: Grace filled
	// hit: Grace
	// miss: Grace epoch
}

// Each reader chooses the staleness that it accepts. A value can be stale for one reader and a hit for another. Confirm
// advances the watermark, and makes the value a hit for both.
func ExampleView_Get() {
	cache, err := localcache.New(localcache.Options{})
	if err != nil {
		panic(err)
	}
	defer cache.Close()
	prices := localcache.NewView[float64](cache, "prices")
	server := cache.NewShard()

	start := localcache.Now()
	server.Renew(start)
	key := prices.Key("gold")
	prices.Fill(key, prices.Token(key, server), 1917.5, localcache.Never, 0)

	now := start.Add(10 * time.Second) // the watermark has not advanced since the start
	_, patient := prices.Get(key, now, now.Add(-time.Minute))
	_, strict := prices.Get(key, now, now.Add(-time.Second))
	server.Confirm(now)
	_, confirmed := prices.Get(key, now, now.Add(-time.Second))
	fmt.Println(patient, strict, confirmed)
	// Output: hit stale hit
}
