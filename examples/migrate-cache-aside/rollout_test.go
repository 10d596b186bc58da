package main

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A release is what one instance runs.
type release int

const (
	old         release = iota // cache-aside
	noMarkers                  // the first deployment
	withMarkers                // the second one
)

const queryTime = 20 * time.Millisecond

// A fleet is three instances on one Redis and one database.
type fleet struct {
	*testing.T
	redis     *harness.Memory
	db        *database
	instances [3]users
	clients   [3]*nearcache.Client
	writes    int
}

func newFleet(t *testing.T, r release) *fleet {
	f := &fleet{T: t, redis: harness.StartMemory(t), db: &database{latency: queryTime}}
	for i := range f.instances {
		f.replace(i, r)
	}
	return f
}

func (f *fleet) replace(i int, r release) {
	if f.clients[i] != nil {
		harness.CloseNode(f, f.clients[i])
	}
	if r == old {
		f.instances[i], f.clients[i] = &cacheAside{f.redis.Client(f.T), f.db}, nil
		return
	}
	options := harness.OptionsFor(f.redis)
	options.Prefixes = nil
	f.clients[i] = harness.Open(f.T, options)
	instance, err := newNearCache(f.clients[i], f.db, r == noMarkers)
	harness.Check(f, err)
	f.instances[i] = instance
}

// traffic lets each instance write, and each one load first while the others read. It returns the wrong responses.
func (f *fleet) traffic() (wrong []string) {
	var mu sync.Mutex
	for writer := range f.instances {
		for first := range f.instances {
			f.writes++
			name := fmt.Sprint("name ", f.writes)
			harness.Check(f, f.instances[writer].Save(f.Context(), "42", user{name}))
			time.Sleep(nearcache.DefaultMaxStaleness)
			var requests sync.WaitGroup
			for n := range 2 * len(f.instances) {
				instance := f.instances[(first+n)%len(f.instances)]
				for id, want := range map[string]string{"42": "200 " + name, "absent": "404"} {
					requests.Go(func() {
						if got := respond(f.Context(), instance, id); got != want {
							mu.Lock()
							defer mu.Unlock()
							wrong = append(wrong, got)
						}
					})
				}
				time.Sleep(queryTime / 3)
			}
			requests.Wait()
		}
	}
	return wrong
}

// deploy replaces one instance after another, under traffic.
func (f *fleet) deploy(r release) (wrong []string) {
	for i := range f.instances {
		f.replace(i, r)
		wrong = append(wrong, f.traffic()...)
	}
	return wrong
}

func TestRolloutAndRollback(t *testing.T) {
	harness.Virtual(t, func(t *testing.T) {
		f := newFleet(t, old)
		step := func(name string, r release) {
			if wrong := f.deploy(r); len(wrong) > 0 {
				t.Errorf("%s: %d wrong responses, such as %q", name, len(wrong), wrong[0])
			}
		}
		step("the first deployment", noMarkers)
		step("its rollback", old)
		step("the first deployment again", noMarkers)
		step("the second deployment", withMarkers)
		step("its rollback", noMarkers)
		time.Sleep(time.Minute) // NegativeTTL: the last not-found marker expires
		step("back to cache-aside", old)
	})
}

// These shortcuts show that the traffic finds what the steps prevent.
func TestShortcutsFail(t *testing.T) {
	harness.RunVirtual(t, "a first deployment with markers", func(t *testing.T) {
		if len(newFleet(t, old).deploy(withMarkers)) == 0 {
			t.Error("no old instance has met a marker")
		}
	})
	harness.RunVirtual(t, "a rollback before the markers have expired", func(t *testing.T) {
		f := newFleet(t, withMarkers)
		f.traffic()
		for i := range f.instances {
			f.replace(i, old)
		}
		if len(f.traffic()) == 0 {
			t.Error("no old instance has met a marker")
		}
	})
}
