package broadcast_test

import (
	"context"
	"crypto/tls"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// redisHarness runs the suite on a real server. Each node reaches it through a proxy of its own, which causes the faults.
type redisHarness struct {
	server *redistest.Server
	make   func(broadcast.RedisOptions) (broadcast.Transport, error)

	password atomic.Pointer[string] // of the user "bus", as nodes know it

	mu      sync.Mutex
	proxies map[broadcast.Transport]*broadcasttest.Proxy
}

// busUsers are the users of every server.
var busUsers = []string{"bus on >first ~* &* +@all"}

func newRedisHarness(
	t testing.TB, config redistest.Config, make_ func(broadcast.RedisOptions) (broadcast.Transport, error),
) *redisHarness {
	config.Users = busUsers
	h := &redisHarness{
		server: redistest.Start(t, config), make: make_, proxies: make(map[broadcast.Transport]*broadcasttest.Proxy),
	}
	h.password.Store(new("first"))
	return h
}

func (h *redisHarness) Transport(t testing.TB) broadcast.Transport {
	t.Helper()
	proxy := broadcasttest.NewProxy(t, h.server.Addr())
	option := h.server.ClientOption()
	option.Dialer.Timeout = 30 * time.Second // a hundred nodes on a loaded machine
	if !strings.HasSuffix(t.Name(), "/BlackHole") {
		option.ConnWriteTimeout = patience // in the other scenarios a silent server is only slow
	}
	option.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
		return rueidis.AuthCredentials{Username: "bus", Password: *h.password.Load()}, nil
	}
	// A cluster's clients learn the server's own address, so the proxy is put below the dialling.
	option.DialCtxFn = func(ctx context.Context, _ string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
		return proxy.Dial(ctx, dialer)
	}
	transport, err := h.make(broadcast.RedisOptions{Client: option})
	if err != nil {
		t.Fatal(err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.proxies[transport] = proxy
	return transport
}

func (h *redisHarness) proxy(node broadcast.Transport) *broadcasttest.Proxy {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.proxies[node]
}

func (h *redisHarness) HasFence() bool { return true }

// ExcludesFence: while the name moves, the old server is still a primary.
func (h *redisHarness) ExcludesFence(fault string) bool { return fault == "name-moves" }

func (h *redisHarness) Stop(testing.TB) { h.server.Kill() }

func (h *redisHarness) Start(t testing.TB) {
	t.Helper()
	if err := h.server.Restart(context.Background()); err != nil {
		t.Fatal(err)
	}
}

// Break kills every connection on the server.
func (h *redisHarness) Break(t testing.TB) {
	t.Helper()
	for _, kind := range []string{"normal", "pubsub"} {
		h.server.Do(t, "CLIENT", "KILL", "TYPE", kind, "SKIPME", "yes")
	}
}

func (h *redisHarness) Isolate(_ testing.TB, node broadcast.Transport) (heal func()) {
	return h.proxy(node).Refuse()
}

func (h *redisHarness) BlackHole(_ testing.TB, node broadcast.Transport) (heal func()) {
	return h.proxy(node).BlackHole()
}

// Expire gives the nodes' user another password, and ends the connections that it has.
func (h *redisHarness) Expire(t testing.TB) (renew func()) {
	t.Helper()
	h.server.Do(t, "ACL", "SETUSER", "bus", "resetpass", ">second")
	h.server.Do(t, "CLIENT", "KILL", "USER", "bus")
	return func() { h.password.Store(new("second")) }
}

// lead has the name lead to another server.
func (h *redisHarness) lead(next *redistest.Server) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.server = next
	for _, proxy := range h.proxies {
		proxy.Lead(next.Addr())
	}
}

// namedHarness reaches one server by a name that can move.
type namedHarness struct{ *redisHarness }

// Move has the name lead to a replica, which becomes the primary of the old one.
func (h namedHarness) Move(t testing.TB) {
	t.Helper()
	old, next := h.server, redistest.StartReplica(t, h.server, redistest.Config{Users: busUsers})
	next.Do(t, "REPLICAOF", "NO", "ONE")
	h.lead(next)
	old.Do(t, "REPLICAOF", "127.0.0.1", strconv.Itoa(next.Port()))
}

// nextServerVariable names the binary of a later version, to which the upgrade goes. Without it the version stays the same.
const nextServerVariable = "NEARCACHE_REDIS_NEXT_SERVER"

// Upgrade starts the next version as a replica, hands over to it without losing a write, and shuts the old server down.
func (h namedHarness) Upgrade(t testing.TB) {
	t.Helper()
	old, next := h.server, redistest.StartReplica(t, h.server, redistest.Config{Users: busUsers, Binary: os.Getenv(nextServerVariable)})
	awaitInfo(t, old, "slave0", "state=online")
	old.Do(t, "FAILOVER", "TO", "127.0.0.1", strconv.Itoa(next.Port()))
	awaitInfo(t, next, "role", "master")
	h.lead(next)
	shutDown(t, old)
	t.Logf("%v took the place of %v", next.Version(), old.Version())
}

// awaitInfo waits until a server says something of its replication.
func awaitInfo(t testing.TB, server *redistest.Server, field, what string) {
	t.Helper()
	eventually(t, field+" to be "+what, func() bool {
		info := must1[string](t)(new(server.Do(t, "INFO", "replication")).ToString())
		return strings.Contains(redistest.InfoField(info, field), what)
	})
}

func shutDown(t testing.TB, server *redistest.Server) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := server.Shutdown(ctx); err != nil {
		t.Fatal(err)
	}
}

// Forbid leaves the nodes' user only the channels and keys of other topics. Redis ends the connections that subscribe to the channel.
func (h *redisHarness) Forbid(t testing.TB, _ string) (allow func()) {
	t.Helper()
	h.server.Do(t, "ACL", "SETUSER", "bus", "resetchannels", "&*conformance-*", "resetkeys", "~*conformance-*")
	return func() { h.server.Do(t, "ACL", "SETUSER", "bus", "allchannels", "allkeys") }
}

// ForbidReading takes the commands that read. A subscription outlasts that, so its connection is ended.
func (h *redisHarness) ForbidReading(t testing.TB, _ string) (allow func()) {
	t.Helper()
	h.server.Do(t, "ACL", "SETUSER", "bus", "-@pubsub", "+publish", "-xread")
	if h.server.Version().AtLeast(7, 0) {
		h.server.Do(t, "ACL", "SETUSER", "bus", "+spublish")
	}
	h.server.Do(t, "CLIENT", "KILL", "TYPE", "pubsub")
	return func() { h.server.Do(t, "ACL", "SETUSER", "bus", "+@all") }
}

// leastLimit is the least that the server takes for proto-max-bulk-len.
const leastLimit = 1 << 20

// Narrow sets the server's proto-max-bulk-len. Whoever exceeds it loses the connection.
func (h *redisHarness) Narrow(t testing.TB, bytes int) (restore func()) {
	t.Helper()
	h.server.Do(t, "CONFIG", "SET", "proto-max-bulk-len", strconv.Itoa(bytes))
	return func() { h.server.Do(t, "CONFIG", "SET", "proto-max-bulk-len", "512mb") }
}

// Alarm lets no command pass that needs memory.
func (h *redisHarness) Alarm(t testing.TB) (end func()) {
	t.Helper()
	h.server.Do(t, "CONFIG", "SET", "maxmemory", "1")
	return func() { h.server.Do(t, "CONFIG", "SET", "maxmemory", "0") }
}

// conform runs the suite on Redis. The scenario Close runs at once, and alone. The others run beside all parallel tests of the package.
func conform(t *testing.T, config broadcasttest.Config) {
	config.Nodes, config.SizeLimit, config.ReconnectWithin = testutil.FleetSize(), leastLimit, patience
	broadcasttest.Run(t, config)
	t.Parallel() // parallel subtests start when this function has returned
}

func TestConformanceRedisPubSub(t *testing.T) {
	conform(t, broadcasttest.Config{
		Name: "redis-pubsub",
		Start: func(t testing.TB) broadcasttest.Harness {
			testutil.ParallelScenario(t)
			if h := takeoverHarness(t, broadcast.NewRedisPubSub); h != nil {
				return h
			}
			return namedHarness{newRedisHarness(t, redistest.Config{}, broadcast.NewRedisPubSub)}
		},
	})
}

var clusterSettings = []string{"cluster-enabled yes", "cluster-require-full-coverage no"}

// startSharded starts a cluster of one server that owns every slot.
func startSharded(t testing.TB) *redisHarness {
	t.Helper()
	h := newRedisHarness(t, redistest.Config{
		Persistent: true,
		Settings:   clusterSettings,
	}, broadcast.NewRedisSharded)
	h.server.Do(t, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	return h
}

// shardedHarness is a cluster whose one server can hand over to another.
type shardedHarness struct{ *redisHarness }

// Upgrade adds the next version to the cluster as a replica, lets that take over, and shuts the old server down.
func (h shardedHarness) Upgrade(t testing.TB) {
	t.Helper()
	old, next := h.server, redistest.Start(t, redistest.Config{Settings: clusterSettings, Users: busUsers, Binary: os.Getenv(nextServerVariable)})
	handOver(t, old, next)
	h.lead(next)
	shutDown(t, old)
	t.Logf("%v took the place of %v", next.Version(), old.Version())
}

// handOver adds a server to a cluster as the replica of its only primary, and lets it take over.
func handOver(t testing.TB, old, next *redistest.Server) {
	t.Helper()
	next.Do(t, "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(old.Port()))
	primary := must1[string](t)(new(old.Do(t, "CLUSTER", "MYID")).ToString())
	eventually(t, "the next server to know whose the slots are", func() bool {
		nodes := must1[string](t)(new(next.Do(t, "CLUSTER", "NODES")).ToString())
		return strings.Contains(nodes, primary) && strings.Contains(nodes, " 0-16383")
	})
	next.Do(t, "CLUSTER", "REPLICATE", primary)
	awaitInfo(t, old, "slave0", "state=online")
	eventually(t, "the old server to know its replica", func() bool {
		return strings.Contains(must1[string](t)(new(old.Do(t, "CLUSTER", "NODES")).ToString()), "slave "+primary)
	})
	eventually(t, "the old server to be ready to vote", func() bool { // Valkey 9 does not vote just after its start
		return strings.Contains(must1[string](t)(new(old.Do(t, "CLUSTER", "INFO")).ToString()), "cluster_state:ok")
	})
	next.Do(t, "CLUSTER", "FAILOVER")
	awaitInfo(t, next, "role", "master")
}

// streamsHarness adds trimming.
type streamsHarness struct{ namedHarness }

func (h streamsHarness) Trim(t testing.TB, topic string) {
	t.Helper()
	h.server.Do(t, "XTRIM", "{nearcache:bus:}stream:"+topic, "MAXLEN", "0")
}

// RefuseWrites causes NOREPLICAS, which does not concern Pub/Sub.
func (h streamsHarness) RefuseWrites(t testing.TB) (accept func()) {
	t.Helper()
	h.server.Do(t, "CONFIG", "SET", "min-replicas-to-write", "1")
	return func() { h.server.Do(t, "CONFIG", "SET", "min-replicas-to-write", "0") }
}

func (h streamsHarness) Misconfigure(t testing.TB, topic string) {
	t.Helper()
	h.server.Do(t, "SET", "{nearcache:bus:}stream:"+topic, "no stream")
}

// TestRedisStreamOfAnotherType: a key that becomes unreadable opens a gap on its own topic, and on no other.
func TestRedisStreamOfAnotherType(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"stream", "control"} {
		h := newRedisHarness(t, redistest.Config{}, redisTransports["streams"])
		bus := newBus(t, broadcast.Options{Transport: h.Transport(t)})
		sound, broken := broadcasttest.NewRecorder(nil), broadcasttest.NewRecorder(nil)
		subscribe(t, bus, sound.Handler(), broadcast.ReceiveOwn())
		s := must1[*broadcast.Subscription](t)(bus.Subscribe(t.Context(), "broken", broken.Handler()))
		key := "{nearcache:bus:}" + kind + ":broken"
		h.server.Do(t, "SET", key, "no stream")
		broken.Await(t, patience, "an open gap", func() bool { return !s.Live() })
		publish(t, bus, "one")
		sound.AwaitPayload(t, patience, "one")
		h.server.Do(t, "DEL", key)
		broken.Await(t, patience, "the gap to close", s.Live)
		if gaps := sound.Gaps(); len(gaps) > 0 {
			t.Errorf("%s: the other topic has the gaps %v", key, gaps)
		}
	}
}

func conformStreams(t *testing.T, name string, config redistest.Config) {
	conform(t, broadcasttest.Config{
		Name: name,
		Start: func(t testing.TB) broadcasttest.Harness {
			testutil.ParallelScenario(t)
			if config.Persistent { // once is enough
				if h := takeoverHarness(t, redisTransports["streams"]); h != nil {
					return h
				}
			}
			return streamsHarness{namedHarness{newRedisHarness(t, config, redisTransports["streams"])}}
		},
	})
}
