package broadcast_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/forward"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/serverless"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/wire/resp"
)

// eachFencer runs a test for each Redis transport and protocol version, on a server of its own. last is the last command of a fence.
func eachFencer(t *testing.T, test func(t *testing.T, server *redistest.Server, node func(address string) *broadcast.Bus, last string)) {
	t.Parallel()
	for name, last := range map[string]string{"pubsub": "SUBSCRIBE", "sharded": "SSUBSCRIBE", "streams": "EXEC"} {
		for _, protocol := range []string{"RESP2", "RESP3"} {
			t.Run(name+"/"+protocol, func(t *testing.T) {
				t.Parallel()
				server := redistest.Start(t, redistest.Config{})
				if name == "sharded" && !server.Version().AtLeast(7, 0) {
					t.Skip("sharded Pub/Sub needs Redis 7")
				}
				test(t, server, func(address string) *broadcast.Bus {
					return busOn(t, redisTransports[name], rueidis.ClientOption{InitAddress: []string{address}, AlwaysRESP2: protocol == "RESP2"})
				}, last)
			})
		}
	}
}

// TestRedisFenceTakesOneRoundTrip: the fence sends all its commands before the first reply, and succeeds although no later command passes.
func TestRedisFenceTakesOneRoundTrip(t *testing.T) {
	eachFencer(t, func(t *testing.T, server *redistest.Server, node func(string) *broadcast.Bus, last string) {
		proxy := serverless.Start(t, server.Addr())
		s := subscribe(t, node(proxy.Addr()), broadcasttest.NewRecorder(nil).Handler())
		testutil.Check(t, s.Fence(t.Context())) // the first one may learn that ROLE is missing
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()

		release, sent, hellos := proxy.HoldReplies(), proxy.Forwarded(last), proxy.Forwarded("HELLO")
		fenced := fenceLater(ctx, s)
		eventually(t, "the fence's commands", func() bool { return proxy.Forwarded(last) > sent && proxy.Forwarded("HELLO") > hellos })
		defer proxy.HoldRequests()()
		release()
		testutil.Check(t, <-fenced)
	})
}

// TestRedisFenceBehindAProxy: the proxy answers PING while it delays a message. The fence waits for the message.
func TestRedisFenceBehindAProxy(t *testing.T) {
	eachFencer(t, func(t *testing.T, server *redistest.Server, node func(string) *broadcast.Bus, _ string) {
		proxy, r := serverless.Start(t, server.Addr()), broadcasttest.NewRecorder(nil)
		s := subscribe(t, node(proxy.Addr()), r.Handler())
		release := proxy.HoldReplies()
		publish(t, node(server.Addr()), "late")
		short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if err := s.Fence(short); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a fence while the message is delayed gave %v, want the deadline", err)
		}
		release()
		testutil.Check(t, s.Fence(t.Context()))
		if got := payloads(r); !slices.Equal(got, []string{"late"}) {
			t.Errorf("after the fence the handler has had %q", got)
		}
	})
}

// TestRedisFenceOnADemotedPrimary: a fence fails at once, also before a heartbeat has found the demotion.
func TestRedisFenceOnADemotedPrimary(t *testing.T) {
	eachFencer(t, func(t *testing.T, server *redistest.Server, node func(string) *broadcast.Bus, _ string) {
		s := subscribe(t, node(server.Addr()), broadcasttest.NewRecorder(nil).Handler())
		testutil.Check(t, s.Fence(t.Context()))
		host, port, _ := strings.Cut(ports.ForTest(t).Addr(), ":")
		server.Do(t, "REPLICAOF", host, port)
		if err := s.Fence(t.Context()); err == nil || errors.Is(err, broadcast.ErrNoFence) {
			t.Errorf("a fence on a replica gave %v, want a temporary error", err)
		}
	})
}

func TestRedisPubSubOnAClusterHasNoFence(t *testing.T) {
	t.Parallel()
	option := startCluster(t, 1)[0].ClientOption()
	for _, option.ForceSingleClient = range []bool{false, true} {
		err := subscribe(t, busOn(t, broadcast.NewRedisPubSub, option), broadcasttest.NewRecorder(nil).Handler()).Fence(t.Context())
		if !errors.Is(err, broadcast.ErrNoFence) || !strings.Contains(err.Error(), "NewRedisSharded") {
			t.Errorf("ForceSingleClient %v: got %v, want ErrNoFence and the remedy", option.ForceSingleClient, err)
		}
	}
}

// TestRedisPubSubOnDragonflyHasNoFence imitates Dragonfly by the field that it adds to the reply to HELLO.
func TestRedisPubSubOnDragonflyHasNoFence(t *testing.T) {
	t.Parallel()
	proxy := must1[*forward.Forwarder](t)(forward.Options{Relay: func(c *forward.Conn) (requests, replies func()) {
		return func() { _, _ = io.Copy(c.Server, c.Client) }, func() {
			for from := bufio.NewReader(c.Server); ; {
				frame, err := resp.ReadFrame(from)
				if err != nil {
					return
				}
				_, _ = c.Client.Write(bytes.Replace(frame, []byte("$7\r\nversion\r\n"), []byte("$17\r\ndragonfly_version\r\n"), 1))
			}
		}
	}}.New(redistest.Start(t, redistest.Config{}).Addr()))
	t.Cleanup(proxy.Close)
	bus := busOn(t, broadcast.NewRedisPubSub, rueidis.ClientOption{InitAddress: []string{proxy.Addr()}})
	err := subscribe(t, bus, broadcasttest.NewRecorder(nil).Handler()).Fence(t.Context())
	if !errors.Is(err, broadcast.ErrNoFence) || !strings.Contains(err.Error(), "NewRedisStreams") {
		t.Errorf("got %v, want ErrNoFence and the remedy", err)
	}
}

// serverlessHarness has nodes that reach their server through one imitated service.
type serverlessHarness struct {
	direct
	proxy *serverless.Proxy
}

func (*serverlessHarness) HasFence() bool { return true }

// TestRedisStreamsOnAServerlessService: Streams replay and fence without CLIENT UNBLOCK and ROLE.
func TestRedisStreamsOnAServerlessService(t *testing.T) {
	t.Parallel()
	config := broadcasttest.Config{Name: "redis-streams-serverless", ReconnectWithin: patience, Start: func(t testing.TB) broadcasttest.Harness {
		proxy := serverless.Start(t, redistest.Start(t, redistest.Config{}).Addr())
		return &serverlessHarness{direct{redisTransports["streams"], rueidis.ClientOption{InitAddress: []string{proxy.Addr()}}}, proxy}
	}}
	outcome := broadcasttest.RunFault(t, config, "connections-broken", func(f broadcasttest.Fault) {
		for _, subscriber := range f.Subscribers { // a further topic interrupts the blocked read
			must1[broadcast.Listener](f)(subscriber.Listen(f.Context(), "further", deaf{}))
		}
		f.Harness.(*serverlessHarness).proxy.Break()
	})
	if outcome.Reported > 0 {
		t.Errorf("%+v: want no loss", outcome)
	}
}
