//go:build full

package client_test

import (
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// What L1 answers for outlives what nobody reads, for each kind of client; and so do the generations of tags, without which all items of a tag would go.
func TestHotItemsOutliveEviction(t *testing.T) {
	t.Parallel()
	const hot, batch, batches, size = 50, 1500, 7, 1000 // three batches fill the server
	server := redistest.Start(t, redistest.Config{Settings: []string{"maxmemory 8mb", "maxmemory-policy allkeys-lru", "maxmemory-samples 64"}})
	options := OptionsFor(server)
	options.Prefixes = []string{"plain:", Prefix, "reply:"}
	client := Open(t, options)
	plain, tagged := new(Versions), new(Versions)
	users := NewCache(t, client, nearcache.Config[string]{Name: "plain", Prefix: "plain:", Load: plain.Load, TTL: time.Hour})
	orders := NewTagged(t, client, nearcache.Config[string]{Load: tagged.Load, TTL: time.Hour})
	wrapped, err := client.Rueidis()
	Check(t, err)
	for i := range hot {
		server.Do(t, "SET", fmt.Sprint("reply:", i), "v")
	}
	var lost atomic.Int64
	read := func() {
		for i := range hot {
			key := strconv.Itoa(i)
			Want(t, users, key, "0 "+key)
			WantTagged(t, orders, "7/"+key, "0 7/"+key)
			if wrapped.DoCache(t.Context(), wrapped.B().Get().Key("reply:"+key).Cache(), time.Hour).Error() != nil {
				lost.Add(1)
			}
		}
	}
	told := func() uint64 { return client.Stats().Recency.Keys }
	for n := range batches {
		last := ""
		for first := 0; first < batch; first += 50 {
			cold := []string{"MSET"}
			for i := range 50 {
				last = fmt.Sprintf("cold:%d:%d", n, first+i)
				cold = append(cold, last, strings.Repeat("x", size))
			}
			server.Do(t, cold...)
		}
		// The hot items are told after the server's clock has moved on from the batch. So they are more recent by the time of the next.
		Eventually(t, "the clock by which keys age has moved", func() bool {
			idle, err := server.Command(t.Context(), "OBJECT", "IDLETIME", last).AsInt64()
			Check(t, err)
			return idle > 0
		})
		before := told()
		Eventually(t, "Redis was told of all hot items twice", func() bool {
			read()
			return told() >= before+2*(3*hot+2)
		})
	}
	if evicted := infoNumber(t, server, "stats", "evicted_keys"); evicted < batch {
		t.Fatalf("the server has evicted %d keys, which shows nothing", evicted)
	}
	if plain.Loads.Load() != hot || tagged.Loads.Load() != hot || lost.Load() != 0 {
		t.Errorf("loads of %d hot items: %d plain ones, %d with tags; replies lost: %d", hot, plain.Loads.Load(), tagged.Loads.Load(), lost.Load())
	}
}

func infoNumber(t *testing.T, server *redistest.Server, section, field string) int {
	t.Helper()
	info, err := server.Command(t.Context(), "INFO", section).ToString()
	Check(t, err)
	_, rest, _ := strings.Cut(info, "\n"+field+":")
	value, _, _ := strings.Cut(rest, "\r")
	number, err := strconv.Atoi(value)
	Check(t, err)
	return number
}
