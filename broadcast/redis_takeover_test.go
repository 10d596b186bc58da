package broadcast_test

import (
	"context"
	"errors"
	"path"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

type redisConstructor = func(broadcast.RedisOptions) (broadcast.Transport, error)

// direct makes nodes that reach their servers without a proxy.
type direct struct {
	make   redisConstructor
	option rueidis.ClientOption
}

func (d *direct) Transport(t testing.TB) broadcast.Transport {
	t.Helper()
	option := d.option
	option.Dialer.Timeout, option.ConnWriteTimeout = patience, patience
	return must1[broadcast.Transport](t)(d.make(broadcast.RedisOptions{Client: option}))
}

func busOn(t *testing.T, make_ redisConstructor, option rueidis.ClientOption) *broadcast.Bus {
	t.Helper()
	return newBus(t, broadcast.Options{Transport: (&direct{make_, option}).Transport(t)})
}

// takeoverHarness returns the harness of a scenario that needs several servers, or nil.
func takeoverHarness(t testing.TB, make_ redisConstructor) broadcasttest.Harness {
	switch path.Base(t.Name()) {
	case "PlannedFailover":
		return newSentinelHarness(t, make_, 1)
	case "OneOfThreeStops":
		return newSentinelHarness(t, make_, 2)
	case "ServerRemoved":
		h := &removingHarness{old: startCluster(t, 1)[0], next: redistest.Start(t, redistest.Config{Settings: clusterSettings})}
		h.plain = strings.HasPrefix(t.Name(), "TestConformanceRedisPubSub/")
		h.direct = direct{make_, rueidis.ClientOption{InitAddress: []string{h.old.Addr(), h.next.Addr()}}}
		return h
	}
	return nil
}

// startSentinel starts a sentinel, and returns the option for its clients.
func startSentinel(t testing.TB, primary *redistest.Server) (*redistest.Server, rueidis.ClientOption) {
	t.Helper()
	sentinel := must1[*redistest.Server](t)(redistest.RunWatcher(t.Context(), primary))
	t.Cleanup(func() { testutil.Check(t, sentinel.Close()) })
	option := sentinel.ClientOption()
	option.Sentinel.MasterSet = redistest.SentinelMaster
	return sentinel, option
}

// sentinelHarness is a primary, its replicas and one sentinel.
type sentinelHarness struct {
	direct
	*redistest.Sentinel
}

func newSentinelHarness(t testing.TB, make_ redisConstructor, replicas int) *sentinelHarness {
	t.Helper()
	primary := redistest.Start(t, redistest.Config{})
	servers := []*redistest.Server{primary}
	for range replicas {
		servers = append(servers, redistest.StartReplica(t, primary, redistest.Config{}))
	}
	sentinel, option := startSentinel(t, primary)
	return &sentinelHarness{direct{make_, option}, &redistest.Sentinel{Servers: servers, Sentinels: []*redistest.Server{sentinel}}}
}

func (h *sentinelHarness) HasFence() bool { return true }

// ExcludesFence: the old primary still answers as one.
func (h *sentinelHarness) ExcludesFence(string) bool { return true }

// Promote keeps the sentinel from demoting the old primary, which it would do some seconds later. So only the sentinel can tell a node to move.
func (h *sentinelHarness) Promote(t testing.TB, _ string) {
	t.Helper()
	h.Servers[0].Do(t, "ACL", "SETUSER", "default", "-slaveof", "-replicaof")
	testutil.Check(t, h.Failover(t.Context()))
}

// StopMember kills the primary. The sentinel is told to fail over, because it would wait for 30 s.
func (h *sentinelHarness) StopMember(t testing.TB, _ string) {
	t.Helper()
	eventually(t, "the sentinel to know a replica", func() bool {
		known := h.Sentinels[0].Do(t, "SENTINEL", "REPLICAS", redistest.SentinelMaster)
		return len(must1[[]rueidis.RedisMessage](t)(known.ToArray())) > 0
	})
	h.Servers[0].Kill()
	testutil.Check(t, h.Failover(t.Context()))
}

// removingHarness is a cluster of one server, and its successor.
type removingHarness struct {
	direct
	plain     bool
	old, next *redistest.Server
}

// HasFence is false for plain Pub/Sub, because this is a cluster.
func (h *removingHarness) HasFence() bool { return !h.plain }

// Remove replaces the server, and resets it as redis-cli --cluster del-node does.
func (h *removingHarness) Remove(t testing.TB, _ string) {
	t.Helper()
	handOver(t, h.old, h.next)
	awaitInfo(t, h.old, "role", "slave")
	h.next.Do(t, "CLUSTER", "FORGET", must1[string](t)(new(h.old.Do(t, "CLUSTER", "MYID")).ToString()))
	h.old.Do(t, "CLUSTER", "RESET", "SOFT")
}

// TestFaultSentinelWithoutEvents: nodes whose user may not subscribe on the sentinel follow a failover all the same.
func TestFaultSentinelWithoutEvents(t *testing.T) {
	t.Parallel()
	broadcasttest.RunFault(t, broadcasttest.Config{Name: "redis-pubsub", ReconnectWithin: patience, Start: func(t testing.TB) broadcasttest.Harness {
		h := newSentinelHarness(t, broadcast.NewRedisPubSub, 1)
		h.Sentinels[0].Do(t, "ACL", "SETUSER", "polling", "on", ">secret", "+@all", "-subscribe")
		h.option.Sentinel.Username, h.option.Sentinel.Password = "polling", "secret"
		return h
	}}, "sentinel-without-events", func(f broadcasttest.Fault) {
		h := f.Harness.(*sentinelHarness)
		h.Promote(f, f.Topic)
		eventually(f, "the subscribers to move", func() bool {
			counts := must1[[]rueidis.RedisMessage](f)(new(h.Servers[1].Do(f, "PUBSUB", "NUMSUB", "nearcache:bus:"+f.Topic)).ToArray())
			return must1[int64](f)(counts[1].AsInt64()) == int64(len(f.Subscribers))
		})
	})
}

// TestRedisLastKnownNodeIsReset: a subscription is down if its server has left the cluster and the transport knows no other.
func TestRedisLastKnownNodeIsReset(t *testing.T) {
	t.Parallel()
	server := startCluster(t, 1)[0]
	s := subscribe(t, busOn(t, broadcast.NewRedisPubSub, server.ClientOption()), broadcasttest.NewRecorder(nil).Handler())
	server.Do(t, "CLUSTER", "RESET", "SOFT")
	eventually(t, "an open gap", func() bool { return !s.Live() })
	addAllSlots(t, server)
	eventually(t, "the gap to close", s.Live)
}

// TestRedisResetNodeRefusesNewConnections: without +info, each new connection checks the node's membership. If that fails, the
// existing subscriptions are down too.
func TestRedisResetNodeRefusesNewConnections(t *testing.T) {
	t.Parallel()
	server := startCluster(t, 1)[0]
	addUser(t, server, strings.Fields("+@all -info allchannels"))
	option := server.ClientOption()
	option.Username, option.Password = "bus", "secret"
	s := subscribe(t, busOn(t, broadcast.NewRedisPubSub, option), broadcasttest.NewRecorder(nil).Handler())
	server.Do(t, "CLUSTER", "RESET", "SOFT")
	server.Do(t, "CLIENT", "KILL", "USER", "bus", "TYPE", "normal")
	eventually(t, "an open gap", func() bool { return !s.Live() })
	addAllSlots(t, server)
	eventually(t, "the gap to close", s.Live)
}

// TestRedisStreamsDuringMigration: the streams have moved to a node without slots, and the migration has not ended.
func TestRedisStreamsDuringMigration(t *testing.T) {
	t.Parallel()
	servers := startCluster(t, 2)
	id := func(s *redistest.Server) string { return must1[string](t)(new(s.Do(t, "CLUSTER", "MYID")).ToString()) }
	slot := strconv.FormatInt(must1[int64](t)(new(servers[0].Do(t, "CLUSTER", "KEYSLOT", "nearcache:bus:")).AsInt64()), 10)
	servers[1].Do(t, "CLUSTER", "SETSLOT", slot, "IMPORTING", id(servers[0]))
	servers[0].Do(t, "CLUSTER", "SETSLOT", slot, "MIGRATING", id(servers[1]))
	transport := (&direct{redisTransports["streams"], servers[0].ClientOption()}).Transport(t)
	for _, control := range []bool{false, true} { // a read of several keys needs them all
		// Each check of the topology disconnects from a node without slots. The bus repeats a frame that fails then.
		frame := broadcast.Frame{Topic: "topic", Data: []byte("frame"), Control: control}
		eventually(t, "a frame to be sent", func() bool { return transport.Send(t.Context(), frame) == nil })
	}
	bus, r := newBus(t, broadcast.Options{Transport: transport}), broadcasttest.NewRecorder(nil)
	s := subscribe(t, bus, r.Handler(), broadcast.ReceiveOwn())
	publish(t, bus, "one")
	r.AwaitPayload(t, patience, "one")
	testutil.Check(t, s.Fence(t.Context()))
}

// TestRedisStreamsRedirected: the address is that of a replica, which names its primary.
func TestRedisStreamsRedirected(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Config{})
	if version := primary.Version(); !version.Valkey || version.Major < 8 {
		t.Skip("only Valkey 8 and later redirect outside a cluster: make matrix runs this test")
	}
	option := redistest.StartReplica(t, primary, redistest.Config{}).ClientOption()
	option.Standalone.EnableRedirect = true
	bus, r := busOn(t, redisTransports["streams"], option), broadcasttest.NewRecorder(nil)
	s := subscribe(t, bus, r.Handler(), broadcast.ReceiveOwn())
	publish(t, bus, "one")
	r.AwaitPayload(t, patience, "one")
	testutil.Check(t, s.Fence(t.Context()))
}

// TestRedisTokenRenewal: renewals that fail or are overdue cost no connection and are paced. The next token reaches every connection.
func TestRedisTokenRenewal(t *testing.T) {
	t.Parallel()
	for name, make := range redisTransports {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t, redistest.Config{Users: []string{"first on >token ~* &* +@all", "second on >token ~* &* +@all"}})
			_, option := startSentinel(t, server)
			var failing, renewed atomic.Bool
			var failures, requests atomic.Int64
			option.AuthCredentialsFn = func(about rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
				if about.Address.String() != server.Addr() {
					return rueidis.AuthCredentials{}, nil
				}
				requests.Add(1)
				overdue := rueidis.AuthCredentials{Username: "first", Password: "token", RefreshAfter: time.Now().Add(-time.Second)}
				if renewed.Load() {
					overdue.Username = "second"
				} else if failing.Load() {
					failures.Add(1)
					return rueidis.AuthCredentials{}, errors.New("the token service answers 503")
				}
				return overdue, nil
			}
			began := time.Now()
			bus, r := busOn(t, make, option), broadcasttest.NewRecorder(nil)
			subscribe(t, bus, r.Handler(), broadcast.ReceiveOwn())
			failing.Store(true)
			eventually(t, "two failed renewals", func() bool { return failures.Load() >= 2 })
			publish(t, bus, "one")
			r.AwaitPayload(t, patience, "one")
			renewed.Store(true)
			eventually(t, "all connections to have the new token", func() bool {
				return !strings.Contains(must1[string](t)(new(server.Do(t, "CLIENT", "LIST")).ToString()), "user=first")
			})
			if gaps := r.Gaps(); len(gaps) > 0 {
				t.Errorf("renewals caused the gaps %v", gaps)
			}
			if n, most := requests.Load(), 5+int64(time.Since(began)/(50*time.Millisecond)); n > most {
				t.Errorf("the token service was asked %d times, want at most %d", n, most)
			}
		})
	}
}

// TestRedisUnsubscribeWhileBusy: Redis refuses UNSUBSCRIBE while a script runs. The connection's other topic goes on without a gap.
func TestRedisUnsubscribeWhileBusy(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"pubsub", "sharded"} {
		t.Run(name, func(t *testing.T) {
			server := redistest.Start(t, redistest.Config{Settings: []string{"lua-time-limit 1"}})
			bus, r := busOn(t, redisTransports[name], server.ClientOption()), broadcasttest.NewRecorder(nil)
			subscribe(t, bus, r.Handler(), broadcast.ReceiveOwn())
			other := must1[*broadcast.Subscription](t)(bus.Subscribe(t.Context(), "other", broadcasttest.NewRecorder(nil).Handler()))
			looping, operator := server.Client(t), server.Client(t)
			ended := make(chan error, 1)
			go func() {
				ended <- looping.Do(t.Context(), looping.B().Eval().Script("while true do end").Numkeys(0).Build()).Error()
			}()
			server.AwaitBusy(t)
			testutil.Check(t, other.Close(t.Context()))
			err := testutil.ErrorAtDeadline(t, "BUSY", func(ctx context.Context) error { // its reply follows that of UNSUBSCRIBE
				_, err := bus.Subscribe(ctx, "third", broadcasttest.NewRecorder(nil).Handler())
				return err
			})
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("subscribe gave %v, want the deadline and BUSY", err)
			}
			testutil.Check(t, operator.Do(t.Context(), operator.B().ScriptKill().Build()).Error())
			<-ended //nolint:errcheck // the script was killed
			publish(t, bus, "one")
			r.AwaitPayload(t, patience, "one")
			if gaps := r.Gaps(); len(gaps) > 0 {
				t.Errorf("the other topic has the gaps %v", gaps)
			}
		})
	}
}

// TestRedisCloseWaitsForNoServer: a transport whose timeouts never end closes while its server is silent.
func TestRedisCloseWaitsForNoServer(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	for name, make := range redisTransports {
		t.Run(name, func(t *testing.T) {
			proxy := broadcasttest.NewProxy(t, server.Addr())
			option := rueidis.ClientOption{InitAddress: []string{proxy.Addr()}, ConnWriteTimeout: time.Hour}
			option.Dialer.Timeout = time.Hour
			transport := must1[broadcast.Transport](t)(make(broadcast.RedisOptions{Client: option}))
			listener := must1[broadcast.Listener](t)(transport.Listen(t.Context(), "topic", deaf{}))
			defer proxy.BlackHole()()
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			if err := errors.Join(listener.Close(ctx), transport.Close(ctx), ctx.Err()); err != nil {
				t.Error(err)
			}
		})
	}
}

type deaf struct{}

func (deaf) Frame([]byte)      {}
func (deaf) Gap(broadcast.Gap) {}

// TestRedisStartWithHangingTokens: the constructor returns without the token, and the bus works when it has come.
func TestRedisStartWithHangingTokens(t *testing.T) {
	t.Parallel()
	option, token := redistest.Start(t, redistest.Config{}).ClientOption(), make(chan struct{})
	option.AuthCredentialsFn = func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
		<-token
		return rueidis.AuthCredentials{}, nil
	}
	transport, err := broadcast.NewRedisPubSub(broadcast.RedisOptions{Client: option})
	close(token)
	bus := newBus(t, broadcast.Options{Transport: must1[broadcast.Transport](t)(transport, err)})
	publish(t, bus, "one")
}
