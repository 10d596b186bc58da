package read_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A slowLease is a node on which a second read has begun between a lease's push and its reply. A load takes 3 s.
type slowLease struct {
	server *Memory
	source *Source
	client *nearcache.Client
	cache  *nearcache.Cache[string]
}

func startSlowLease(t *testing.T, mode nearcache.TrackingPolicy, deletesLease bool) *slowLease {
	const replyDelay = 50 * time.Millisecond
	n := &slowLease{server: StartMemory(t), source: NewSource(map[string]string{"k": "old"})}
	options := OptionsFor(n.server)
	options.Tracking, options.MaxStaleness = mode, time.Second
	n.client = Open(t, options)
	n.cache = NewCache(t, n.client, nearcache.Config[string]{
		Load: func(ctx context.Context, key string) (string, error) {
			defer time.Sleep(3 * time.Second)
			return n.source.Load(ctx, key)
		},
	})
	var reading sync.WaitGroup
	t.Cleanup(reading.Wait)
	read := func() {
		if _, err := n.cache.Get(context.Background(), "k"); err != nil {
			t.Error(err)
		}
	}

	n.server.DelayReplies(replyDelay)
	reading.Go(read)
	Eventually(t, "a lease", func() bool { return n.do(t, "GET") != nil })
	if deletesLease {
		n.do(t, "DEL")
	}
	time.Sleep(time.Millisecond)
	reading.Go(read)
	time.Sleep(4 * replyDelay)
	return n
}

func (n *slowLease) do(t *testing.T, command string) any {
	reply, err := n.server.Server.Do(command, Prefix+"k")
	Check(t, err)
	return reply
}

// The key is empty during the load, so its second deletion causes no push.
func TestLateReaderSkipsALoadThatLostItsLeaseAtOnce(t *testing.T) {
	for _, mode := range []nearcache.TrackingPolicy{nearcache.RequireTracking, nearcache.RequireKeyTracking} {
		for name, await := range map[string]func(*testing.T, *slowLease){
			"a fence":   func(t *testing.T, n *slowLease) { Fence(t, n.client) },
			"the bound": func(*testing.T, *slowLease) { time.Sleep(1500 * time.Millisecond) },
		} {
			RunVirtual(t, fmt.Sprint(mode, "/", name), func(t *testing.T) {
				n := startSlowLease(t, mode, true)
				n.source.Set("k", "new")
				n.do(t, "DEL")
				await(t, n)
				Want(t, n.cache, "k", "new")
			})
		}
	}
}

func TestLateReaderSharesARecentEnoughLoad(t *testing.T) {
	for name, test := range map[string]struct {
		deletesLease bool
		after        time.Duration
	}{
		"the lease stands": {after: 1500 * time.Millisecond},
		"within the bound": {deletesLease: true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			n := startSlowLease(t, nearcache.RequireTracking, test.deletesLease)
			time.Sleep(test.after)
			Want(t, n.cache, "k", "old")
			if loads := n.source.Loads.Load(); loads != 1 {
				t.Errorf("%d loads, want 1", loads)
			}
		})
	}
}
