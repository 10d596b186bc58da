//go:build full

package natsbus_test

import (
	"bytes"
	"net/url"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	natsbus "github.com/go-nearcache/nearcache/broadcast/nats"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// cluster is two servers. Nodes are told of one of them, in turns, and learn of the other.
type cluster struct {
	servers [2]*broker
	nodes   int
}

func startPair(t testing.TB) *cluster {
	t.Helper()
	options := server.Options{Cluster: server.ClusterOpts{Name: "bus", Host: "127.0.0.1", Port: server.RANDOM_PORT}}
	options.LameDuckDuration, options.LameDuckGracePeriod = 200*time.Millisecond, 100*time.Millisecond
	c := &cluster{}
	c.servers[0] = startBroker(t, options)
	options.Routes = server.RoutesFromStr("nats://" + c.servers[0].live.ClusterAddr().String())
	c.servers[1] = startBroker(t, options)
	testutil.Eventually(t, "a route between the servers", func() bool {
		return c.servers[0].live.NumRoutes() > 0 && c.servers[1].live.NumRoutes() > 0
	})
	return c
}

func (c *cluster) Transport(t testing.TB) broadcast.Transport {
	t.Helper()
	c.nodes++
	return must[broadcast.Transport](t)(natsbus.New(natsbus.Options{URLs: []string{c.servers[c.nodes%2].URL()}}))
}

// Promote drains a server, which sends its clients to the other.
func (c *cluster) Promote(testing.TB, string) {
	c.servers[1].live.LameDuckShutdown()
	c.servers[1] = c.servers[0]
}

// trio is a cluster of three servers. With JetStream, each has a replica of the stream.
type trio struct {
	servers []*broker
	stored  bool
	nodes   int
}

func startTrio(t testing.TB, stored bool) *trio {
	t.Helper()
	var routePorts []int
	var routes []*url.URL
	for range 3 {
		port := ports.ForTest(t)
		routePorts = append(routePorts, port.Number)
		routes = append(routes, &url.URL{Scheme: "nats", Host: port.Addr()})
	}
	c := &trio{stored: stored}
	for _, port := range routePorts {
		c.servers = append(c.servers, startBroker(t, server.Options{
			ServerName: strconv.Itoa(port), JetStream: stored, Routes: routes,
			Cluster: server.ClusterOpts{Name: "bus", Host: "127.0.0.1", Port: port},
		}))
	}
	testutil.Eventually(t, "the cluster to form", func() bool {
		return slices.ContainsFunc(c.servers, func(b *broker) bool {
			return b.live.NumRemotes() == 2 && (!stored || len(b.live.JetStreamClusterPeers()) == 3)
		})
	})
	return c
}

// Transport spreads the nodes over the servers.
func (c *trio) Transport(t testing.TB) broadcast.Transport {
	t.Helper()
	c.nodes++
	options := natsbus.Options{URLs: []string{c.servers[c.nodes%len(c.servers)].URL()}, Client: patient}
	if c.stored {
		return must[broadcast.Transport](t)(natsbus.NewJetStream(natsbus.JetStreamOptions{Options: options, Replicas: 3}))
	}
	return must[broadcast.Transport](t)(natsbus.New(options))
}

// StopMember stops the leader of the stream, or else the first server.
func (c *trio) StopMember(t testing.TB, _ string) {
	leads := func(b *broker) bool {
		return b.live.JetStreamIsStreamLeader(server.DEFAULT_GLOBAL_ACCOUNT, "nearcache-bus")
	}
	i := max(slices.IndexFunc(c.servers, leads), 0)
	c.servers[i].Stop(t)
	c.servers = slices.Delete(c.servers, i, i+1)
}

// TestFaultClusterLosesServer: the nodes of the server that is gone go on with the other.
func TestFaultClusterLosesServer(t *testing.T) {
	broadcasttest.RunFault(t, broadcasttest.Config{
		Name:  "nats-cluster",
		Start: func(t testing.TB) broadcasttest.Harness { return startPair(t) },
	}, "server-lost", func(f broadcasttest.Fault) {
		f.Harness.(*cluster).servers[1].Stop(f)
	})
}

// TestLeafNode: a node at a leaf node uses the stream of the hub, by the name of its domain. There is more to read than a consumer sends without
// hearing that it was taken.
func TestLeafNode(t *testing.T) {
	hub := startBroker(t, server.Options{
		JetStream: true, JetStreamDomain: "hub", LeafNode: server.LeafNodeOpts{Host: "127.0.0.1", Port: server.RANDOM_PORT},
	})
	about := must[*server.Varz](t)(hub.live.Varz(nil))
	remote := &url.URL{Scheme: "nats", Host: "127.0.0.1:" + strconv.Itoa(about.LeafNode.Port)}
	leaf := startBroker(t, server.Options{LeafNode: server.LeafNodeOpts{Remotes: []*server.RemoteLeafOpts{{URLs: []*url.URL{remote}}}}})
	testutil.Eventually(t, "the leaf node's connection", func() bool { return hub.live.NumLeafNodes() > 0 && leaf.live.NumLeafNodes() > 0 })

	join := func(b *broker, domain string) *broadcast.Bus {
		transport, err := natsbus.NewJetStream(natsbus.JetStreamOptions{Options: natsbus.Options{URLs: []string{b.URL()}}, Domain: domain})
		return newBus(t, transport, err)
	}
	near, far := join(hub, ""), join(leaf, "hub")
	for _, way := range []struct {
		topic    string
		from, to *broadcast.Bus
	}{{"out", near, far}, {"back", far, near}} {
		r := broadcasttest.NewRecorder(nil)
		if _, err := way.to.Subscribe(t.Context(), way.topic, r.Handler()); err != nil {
			t.Fatal(err)
		}
		const messages = 20
		for i := range messages {
			m := broadcast.Message{Topic: way.topic, Payload: bytes.Repeat([]byte{byte(i)}, 500_000)}
			if err := way.from.Publish(t.Context(), m); err != nil {
				t.Fatal(err)
			}
		}
		r.Await(t, testutil.Patience, "all messages", func() bool { return len(r.Messages()) == messages })
		if gaps := r.Gaps(); slices.ContainsFunc(gaps, broadcast.Gap.MustFlush) {
			t.Errorf("%s: losses without a fault: %v", way.topic, gaps)
		}
	}
}
