package outage_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A read past a stale watermark sees a change in Redis. Then a heartbeat from before the change arrives, and its push is still on its way.
func TestReadsDoNotGoBackWhenALateHeartbeatArrives(t *testing.T) {
	t.Parallel()
	const bound, delay, maxValueBytes = 400 * time.Millisecond, 250 * time.Millisecond, 10
	changes := map[string][]string{
		"deleted":   {"DEL", Prefix + "k"},
		"replaced":  {"SET", Prefix + "k", "new"},
		"oversized": {"SET", Prefix + "k", strings.Repeat("x", maxValueBytes+1)},
	}
	reads := map[string]func(*testing.T, *nearcache.Cache[string]) string{
		"Get": func(t *testing.T, cache *nearcache.Cache[string]) string {
			value, err := cache.Get(t.Context(), "k")
			if !errors.Is(err, nearcache.ErrNotFound) {
				Check(t, err)
			}
			return value
		},
		"GetMany": func(t *testing.T, cache *nearcache.Cache[string]) string {
			values, err := cache.GetMany(t.Context(), []string{"k", "other"})
			Check(t, err)
			return values["k"]
		},
	}
	for changeName, change := range changes {
		for readName, read := range reads {
			RunVirtual(t, readName+" "+changeName, func(t *testing.T) {
				server := StartMemory(t)
				server.Do(t, "SET", Prefix+"k", "old")
				options := OptionsFor(server)
				options.MaxStaleness, options.RemoteTimeout = bound, 10*time.Millisecond
				client := Open(t, options)
				cache := NewCache(t, client, nearcache.Config[string]{Codec: nearcache.String(), MaxValueBytes: maxValueBytes})
				time.Sleep(2 * time.Second)
				Warm(t, cache, "k", "old")

				server.DelayLinks(delay)
				for client.Stats().Link.Staleness <= bound {
					time.Sleep(time.Millisecond)
				}
				server.Do(t, change...)
				for began := time.Now(); time.Since(began) < delay; time.Sleep(time.Millisecond) {
					if read(t, cache) == "old" {
						t.Fatalf("%v after the change, a read went back to the old value", time.Since(began))
					}
				}
			})
		}
	}
}
