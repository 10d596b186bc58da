package broadcast_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// earlierRights are the ACL rules that the first releases documented. They must remain sufficient.
var earlierRights = map[string][]string{
	"pubsub":  strings.Fields("+publish +subscribe +unsubscribe +ping &nearcache:bus:*"),
	"sharded": strings.Fields("+spublish +ssubscribe +sunsubscribe +ping &nearcache:bus:*"),
	"streams": strings.Fields("+xadd +xread +xinfo|stream +multi +exec +client|unblock +ping ~{nearcache:bus:}*"),
}

// rueidisSentinelRights allow what rueidis sends to a sentinel.
var rueidisSentinelRights = strings.Fields("+sentinel|get-master-addr-by-name +sentinel|sentinels +sentinel|replicas +subscribe allchannels")

// resp2Conn ends at HELLO 3, like a connection to a proxy that knows only RESP2.
type resp2Conn struct{ net.Conn }

func (c resp2Conn) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte("HELLO\r\n$1\r\n3\r\n")) {
		return 0, errors.Join(errors.New("the proxy does not speak RESP3"), c.Close())
	}
	return c.Conn.Write(b)
}

func dialRESP2(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
	c, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return resp2Conn{c}, nil
}

// TestRedisEarlierSetups: the transports work with the permissions and protocols that suffice for a rueidis client.
func TestRedisEarlierSetups(t *testing.T) {
	t.Parallel()
	noHello := []string{`rename-command HELLO ""`}
	const slots, shards, neither = "+cluster|slots", "+cluster|shards", "-cluster"
	for name, test := range map[string]struct {
		settings []string
		cluster  string // the user's permission on a cluster; empty for one server
		sentinel bool
		option   rueidis.ClientOption
	}{
		"one server":                   {},
		"one server without HELLO":     {settings: noHello, option: rueidis.ClientOption{AlwaysRESP2: true}},
		"one server behind a proxy":    {option: rueidis.ClientOption{AlwaysRESP2: true, DialCtxFn: dialRESP2}},
		"sentinel":                     {sentinel: true},
		"sentinel behind a proxy":      {sentinel: true, option: rueidis.ClientOption{AlwaysRESP2: true, DialCtxFn: dialRESP2}},
		"cluster node as one server":   {cluster: neither},
		"cluster without HELLO":        {cluster: slots, settings: noHello, option: rueidis.ClientOption{AlwaysRESP2: true}},
		"cluster that refuses HELLO 3": {cluster: slots, settings: noHello},
		"cluster with CLUSTER SHARDS":  {cluster: shards},
		"cluster behind a proxy":       {cluster: slots, option: rueidis.ClientOption{AlwaysRESP2: true, DialCtxFn: dialRESP2}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			config := redistest.Config{Settings: test.settings}
			if test.cluster != "" {
				config.Settings = slices.Concat(config.Settings, clusterSettings)
			}
			server, option := redistest.Start(t, config), test.option
			if test.cluster == shards && !server.Version().AtLeast(7, 0) {
				t.Skip("Redis 6.2 lacks CLUSTER SHARDS")
			}
			option.InitAddress, option.Username, option.Password = []string{server.Addr()}, "bus", "secret"
			if test.cluster != "" {
				addAllSlots(t, server)
				eventually(t, "the cluster to form", func() bool {
					return strings.Contains(must1[string](t)(new(server.Do(t, "CLUSTER", "INFO")).ToString()), "cluster_state:ok")
				})
				if test.cluster != neither { // with two addresses, it cannot pass for one server
					option.InitAddress = append(option.InitAddress, server.Addr())
				}
				option.ClusterOption.PreferClusterShards = test.cluster == shards
			}
			further := strings.Fields(test.cluster)
			if test.sentinel {
				further = []string{"+role"} // rueidis checks the server that a sentinel names
				sentinel, _ := startSentinel(t, server)
				addUser(t, sentinel, rueidisSentinelRights)
				option.InitAddress = []string{sentinel.Addr()}
				option.Sentinel = rueidis.SentinelOption{MasterSet: redistest.SentinelMaster, Username: "bus", Password: "secret"}
			}
			for name, rights := range earlierRights {
				if name != "sharded" || server.Version().AtLeast(7, 0) {
					addUser(t, server, slices.Concat(rights, further))
					t.Run(name, func(t *testing.T) { useEverything(t, server, option, redisTransports[name]) })
				}
			}
		})
	}
}

// TestRedisFailoverWithoutEpochs: a user who may not run SENTINEL MASTER follows a failover.
func TestRedisFailoverWithoutEpochs(t *testing.T) {
	t.Parallel()
	h := newSentinelHarness(t, redisTransports["pubsub"], 1)
	addUser(t, h.Sentinels[0], rueidisSentinelRights)
	h.option.Sentinel.Username, h.option.Sentinel.Password = "bus", "secret"
	r := broadcasttest.NewRecorder(nil)
	s := subscribe(t, busOn(t, h.make, h.option), r.Handler())
	h.Promote(t, "")
	r.Await(t, patience, "the link to be live again", func() bool { return len(r.Gaps()) > 0 && s.Live() })
	publish(t, redisBus(t, h.Servers[1]), "one")
	r.AwaitPayload(t, patience, "one")
}

// TestRedisResetWithClusterShards: a user who may not run CLUSTER SLOTS notices that its only server has left the cluster.
func TestRedisResetWithClusterShards(t *testing.T) {
	t.Parallel()
	server := startCluster(t, 1)[0]
	if !server.Version().AtLeast(7, 0) {
		t.Skip("Redis 6.2 lacks CLUSTER SHARDS")
	}
	addUser(t, server, slices.Concat(earlierRights["pubsub"], []string{"+cluster|shards"}))
	option := server.ClientOption()
	option.Username, option.Password, option.AlwaysRESP2 = "bus", "secret", true
	bus := busOn(t, redisTransports["pubsub"], option)
	s := subscribe(t, bus, broadcasttest.NewRecorder(nil).Handler())
	publish(t, bus, "one") // it opens the connection on which the slots are checked
	server.Do(t, "CLUSTER", "RESET", "SOFT")
	eventually(t, "an open gap", func() bool { return !s.Live() })
	addAllSlots(t, server)
	eventually(t, "the gap to close", s.Live)
}
