package topology_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/forward"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A reader endpoint leads each connection to another replica. A replica that lags must not answer for the one that has pushed a write.
func TestReaderEndpointOverSeveralReplicas(t *testing.T) {
	t.Parallel()
	var endpoint *forward.Forwarder
	n := StartReplicated(t, 2, func(n *Replicated, o *nearcache.Options) {
		Follow(t, n.Replicas[0], n.Primary.Addr()) // both name the same primary
		var err error
		endpoint, err = forward.New(n.Replicas[1].Addr(), n.Replicas[0].Addr())
		Check(t, err)
		t.Cleanup(endpoint.Close)
		OneConnection(o)
		o.Redis.Standalone.ReplicaAddress = []string{endpoint.Addr()}
	})
	for round := range 2 {
		tracked, other := n.Replicas[0], n.Replicas[1]
		if Followers(t, tracked) == 0 {
			tracked, other = other, tracked
		}
		before, ofOther, reads := fetches(t, tracked), fetches(t, other), 0
		Eventually(t, "the replica that pushes is read", func() bool {
			reads++
			_, _ = n.Cache.Get(t.Context(), fmt.Sprint(round, ":", reads))
			if got := fetches(t, other) - ofOther; got > 0 {
				t.Fatalf("the replica that does not push has answered %d reads", got)
			}
			return fetches(t, tracked) > before
		})
		if round == 1 {
			return
		}
		endpoint.Lead(other.Addr()) // only the tracking connection is cut, and the data connection must follow it
		tracked.Do(t, "CLIENT", "KILL", "ID", LinkOf(t, tracked))
		Eventually(t, "the other replica pushes", func() bool { return Followers(t, other) == 1 && Followers(t, tracked) == 0 })
	}
}

// The endpoint no longer leads to the replica that pushes, which stays up. So the tracking connection must follow the data connection.
func TestReaderEndpointLeavesAReplica(t *testing.T) {
	t.Parallel()
	var endpoint *forward.Forwarder
	n := StartReplicated(t, 2, func(n *Replicated, o *nearcache.Options) {
		Follow(t, n.Replicas[0], n.Primary.Addr()) // both name the same primary
		var err error
		endpoint, err = forward.New(n.Replicas[0].Addr())
		Check(t, err)
		t.Cleanup(endpoint.Close)
		OneConnection(o)
		o.RemoteTimeout, o.Redis.Dialer.Timeout = 2*time.Second, Slow
		o.Redis.Standalone.ReplicaAddress = []string{endpoint.Addr()}
	})
	n.AwaitReplica(t)
	former, next := n.Replicas[0], n.Replicas[1]
	endpoint.Lead(next.Addr())
	for client := range strings.Lines(Text(t, former, "CLIENT", "LIST")) {
		if strings.Contains(client, " flags=N ") && strings.Contains(client, " user=default ") { // a data connection
			former.Do(t, "CLIENT", "KILL", "ID", strings.TrimPrefix(strings.Fields(client)[0], "id="))
		}
	}
	before, reads := fetches(t, next), 0
	Eventually(t, "the other replica is read", func() bool {
		reads++
		_, _ = n.Cache.Get(t.Context(), fmt.Sprint(reads))
		return fetches(t, next) > before
	})
}

// Only the replica that is dialed last is up, so the node must skip all the others.
func TestSeveralFailedReplicasAreSkipped(t *testing.T) {
	t.Parallel()
	for name, follow := range map[string]bool{"FollowReplicas": true, "ReadNodeSelector": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var mu sync.Mutex
			down := make(map[string]bool)
			n := PrepareReplicated(t, 1, func(n *Replicated, o *nearcache.Options) {
				o.Redis.Standalone.ReplicaAddress = []string{"a.test:1", "b.test:1", "c.test:1"}
				if o.FollowReplicas, o.Redis.ReadNodeSelector = follow, nil; !follow {
					o.Redis.ReadNodeSelector = func(uint16, []rueidis.NodeInfo) int { return 1 }
				}
				o.Redis.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
					if address == n.Primary.Addr() {
						return dialer.DialContext(ctx, "tcp", address)
					}
					mu.Lock()
					defer mu.Unlock()
					if down[address] || len(down) < 2 {
						down[address] = true
						return nil, errors.New("the replica is down")
					}
					return dialer.DialContext(ctx, "tcp", n.Replicas[0].Addr())
				}
			})
			if follow {
				n.AwaitFollowing(t)
			} else {
				n.AwaitReplica(t)
			}
		})
	}
}
