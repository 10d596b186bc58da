package topology_test

import (
	"context"
	"crypto/tls"
	"net"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// The writer of beats stops hearing the replica, while its link stays live. Another node takes over, and follows the replica.
func TestSlowWriterOfBeatsIsReplaced(t *testing.T) {
	t.Parallel()
	var way *Proxy
	var options nearcache.Options
	slow := StartFollowing(t, 1, func(n *Replicated, o *nearcache.Options) {
		o.RemoteTimeout = 2 * Slow // the writer keeps its link for that long
		options, way = *o, StartProxy(t, n.Replicas[0])
		o.Redis.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
			if address == n.Replicas[0].Addr() {
				address = way.Addr()
			}
			return dialer.DialContext(ctx, "tcp", address)
		}
	})
	way.Hold(LinkReplies)
	defer way.Release(LinkReplies)
	other := &Replicated{Client: Open(t, options)} // it has never heard the beat that the writer keeps reporting
	other.AwaitFollowing(t)
	if slow.Follows() == "" {
		t.Error("the writer was replaced only when it lost its link")
	}
}
