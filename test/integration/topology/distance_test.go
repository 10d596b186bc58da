package topology_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// distant returns the options of a node whose server is a round trip away. To connect takes one round trip, too.
func distant(server *Memory, roundTrip time.Duration) nearcache.Options {
	server.SetLatency(roundTrip / 2)
	options := OptionsAt(server.Addr())
	options.RemoteTimeout = Slow
	options.Redis.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
		time.Sleep(roundTrip)
		return server.Dial()
	}
	return options
}

// What does not depend on each other is sent together: a node in another region must not take seconds to start. The round trips that Open takes one after the
// other are to connect, to ask who is there, HELLO twice, to turn tracking on, and to write a key that is announced.
func TestOpenTakesSixRoundTrips(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const roundTrip, most = 200 * time.Millisecond, 6
		server := StartMemory(t)
		options := distant(server, roundTrip)
		began := time.Now()
		Open(t, options)
		if took := time.Since(began); took >= (most+1)*roundTrip {
			t.Errorf("Open took %.1f round trips", float64(took)/float64(roundTrip))
		}
	})
}

// Where the link cannot confirm anything within the staleness bound, a fence takes longer than to ask Redis, and the
// next read needs another one.
func TestReadsOfAFarServerDoNotFence(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const roundTrip = 100 * time.Millisecond
		server := StartMemory(t)
		options := distant(server, roundTrip)
		options.MaxStaleness = roundTrip
		client := Open(t, options)
		cache := StringCache(t, client, nil)
		server.Do(t, "SET", Prefix+"k", "v")
		asked := func() bool {
			before := StatsOf(client).RemoteHits
			Want(t, cache, "k", "v")
			return StatsOf(client).RemoteHits > before
		}
		Want(t, cache, "k", "v")
		Eventually(t, "the node knows how far the server is", asked)
		for range 5 {
			if !asked() {
				t.Error("a read was answered by L1, after a fence")
			}
		}
	})
}

// An item with tags is as far away as one without: what its tags need travels beside the rest. Only who wants to know the tags of now fences first.
func TestTagsTakeNoRoundTripOfTheirOwn(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const roundTrip = 100 * time.Millisecond
		server := StartMemory(t)
		options := distant(server, roundTrip)
		client := Open(t, options)
		load := func(_ context.Context, key string) (string, error) { return key, nil }
		loadMany := func(_ context.Context, keys []string) (map[string]string, error) {
			items := make(map[string]string)
			for _, key := range keys {
				items[key] = key
			}
			return items, nil
		}
		tagged, err := nearcache.NewTagged(client, nearcache.Config[string]{Name: "tagged", Prefix: Prefix, Load: load, LoadMany: loadMany}, func(key string) []string {
			if strings.HasPrefix(key, "own") {
				return []string{key}
			}
			return []string{"a", "b", "c", "d"}
		})
		Check(t, err)
		_, err = tagged.Get(t.Context(), "first")
		Check(t, err)
		for _, call := range []struct {
			what string
			most int
			do   func(key string) error
		}{
			{"a load: look, lease, store", 3, func(key string) error { _, err := tagged.Get(t.Context(), key); return err }},
			{"Set: fence, write", 3, func(key string) error { return tagged.Set(t.Context(), key, "v") }},
			{"Delete: fence, write", 3, func(key string) error { return tagged.Delete(t.Context(), key) }},
			{"many invalidations: delete, fence, delete", 6, func(key string) error {
				keys := make([]string, 50)
				for i := range keys {
					keys[i] = fmt.Sprint(Prefix, key, i)
				}
				return client.Invalidate(t.Context(), keys...)
			}},
			{"items whose tags are new: look, create, look, and load", 8, func(key string) error {
				keys := make([]string, 50)
				for i := range keys {
					keys[i] = fmt.Sprint("own ", key, i)
				}
				_, err := tagged.GetMany(t.Context(), keys)
				return err
			}},
		} {
			took := Patience
			for try := range 5 { // a heartbeat that is in flight delays a fence
				began := time.Now()
				Check(t, call.do(fmt.Sprint(call.what, try)))
				took = min(took, time.Since(began))
			}
			if took >= time.Duration(call.most+1)*roundTrip {
				t.Errorf("%s: %.1f round trips", call.what, float64(took)/float64(roundTrip))
			}
		}
	})
}
