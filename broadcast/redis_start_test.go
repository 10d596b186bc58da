package broadcast_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// TestStartWithoutRedis: a bus is made while its server is away, says so, and works when the server is there.
func TestStartWithoutRedis(t *testing.T) {
	t.Parallel()
	for name, make := range redisTransports {
		t.Run(name, func(t *testing.T) {
			server := redistest.Start(t, redistest.Config{})
			server.Kill()
			node := func() *broadcast.Bus {
				return newBus(t, broadcast.Options{Transport: must1[broadcast.Transport](t)(make(broadcast.RedisOptions{
					Client: server.ClientOption(), StartWithoutRedis: true,
				}))})
			}
			publisher, subscriber := node(), node()
			err := testutil.ErrorAtDeadline(t, server.Addr(), func(ctx context.Context) error {
				_, err := subscriber.Subscribe(ctx, "topic", broadcasttest.NewRecorder(nil).Handler())
				return err
			})
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("subscribe gave %v, want DeadlineExceeded and the address", err)
			}
			r := broadcasttest.NewRecorder(nil)
			subscribed := subscribeLater(subscriber, r)
			if err := publisher.Enqueue(t.Context(), broadcast.Message{Topic: "other"}); err != nil {
				t.Fatal(err)
			}
			if err := server.Restart(t.Context()); err != nil {
				t.Fatal(err)
			}
			if err := <-subscribed; err != nil {
				t.Fatal(err)
			}
			if err := publisher.Flush(t.Context()); err != nil {
				t.Errorf("what waited for the server: %v", err)
			}
			publish(t, publisher, "one")
			r.AwaitPayload(t, patience, "one")
			if err := subscribe(t, subscriber, r.Handler()).Fence(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}

// A node must learn whether Pub/Sub can lose messages silently, also if it starts without Redis. A single server
// cannot, so a publisher's crash is no gap there. A cluster node can.
func TestPubSubSuspectsOnlyACluster(t *testing.T) {
	t.Parallel()
	single := func(t *testing.T) rueidis.ClientOption { return redistest.Start(t, redistest.Config{}).ClientOption() }
	cluster := func(t *testing.T) rueidis.ClientOption { return startCluster(t, 1)[0].ClientOption() }
	forced := func(start func(*testing.T) rueidis.ClientOption, resp2 bool) func(*testing.T) rueidis.ClientOption {
		return func(t *testing.T) rueidis.ClientOption {
			option := start(t)
			option.ForceSingleClient, option.AlwaysRESP2 = true, resp2
			return option
		}
	}
	for name, c := range map[string]struct {
		start   func(*testing.T) rueidis.ClientOption
		signals bool
	}{
		"a single server":                        {single, true},
		"a single server with ForceSingleClient": {forced(single, false), true},
		"a single server with RESP2":             {forced(single, true), true},
		"Sentinel": {func(t *testing.T) rueidis.ClientOption {
			_, option := startSentinel(t, redistest.Start(t, redistest.Config{}))
			return option
		}, true},
		"a cluster":                        {cluster, false},
		"a cluster with ForceSingleClient": {forced(cluster, false), false},
		"a cluster with RESP2":             {forced(cluster, true), false},
		"a cluster that hides its slots": {func(t *testing.T) rueidis.ClientOption {
			server := startCluster(t, 1)[0]
			addUser(t, server, []string{"+@all", "-cluster", "allchannels"})
			option := server.ClientOption()
			option.Username, option.Password = "bus", "secret"
			return option
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			option := c.start(t)
			option.ConnWriteTimeout = patience // a reconnect would make the crash a gap
			subscriber, r := startLate(t, option), broadcasttest.NewRecorder(nil)
			subscribe(t, subscriber, r.Handler())
			if got := subscriber.Capabilities().Signals; got != c.signals {
				t.Errorf("Signals is %v, want %v", got, c.signals)
			}

			transport, err := broadcast.NewRedisPubSub(broadcast.RedisOptions{Client: option})
			testutil.Check(t, err)
			publisher := newBus(t, broadcast.Options{Transport: transport, Heartbeat: 10 * time.Millisecond})
			subscribe(t, publisher, broadcasttest.NewRecorder(nil).Handler())
			if got := publisher.Capabilities().Signals; got != c.signals {
				t.Errorf("after a start with Redis, Signals is %v, want %v", got, c.signals)
			}
			publish(t, publisher, "one")
			r.AwaitPayload(t, patience, "one")
			testutil.Eventually(t, "the publisher is present", func() bool { return len(subscriber.Presence("topic")) == 2 })
			testutil.Check(t, transport.Close(t.Context())) // a crash: the bus sends no last heartbeat
			testutil.Eventually(t, "the publisher is gone", func() bool { return len(subscriber.Presence("topic")) == 1 })
			gaps := subscriber.Stats().Gaps[broadcast.OriginLost]
			if got, want := gaps > 0, !c.signals; got != want {
				t.Errorf("the crash has caused %d OriginLost gaps; want any: %v", gaps, want)
			}
		})
	}
}

// startLate returns a Pub/Sub bus whose dials have failed until it was made.
func startLate(t *testing.T, option rueidis.ClientOption) *broadcast.Bus {
	t.Helper()
	var reachable atomic.Bool
	defer reachable.Store(true)
	option.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
		if !reachable.Load() {
			return nil, errors.New("the server is down")
		}
		return dialer.DialContext(ctx, "tcp", address)
	}
	transport, err := broadcast.NewRedisPubSub(broadcast.RedisOptions{Client: option, StartWithoutRedis: true})
	testutil.Check(t, err)
	return newBus(t, broadcast.Options{Transport: transport, Heartbeat: 10 * time.Millisecond})
}

// subscribeLater subscribes in the background and returns the outcome.
func subscribeLater(bus *broadcast.Bus, r *broadcasttest.Recorder) <-chan error {
	outcome := make(chan error, 1)
	go func() {
		_, err := bus.Subscribe(context.Background(), "topic", r.Handler())
		outcome <- err
	}()
	return outcome
}

// TestStartWithoutRedisIsRefused: what trying again cannot cure is an error at once.
func TestStartWithoutRedisIsRefused(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Password: "secret"})
	option := server.ClientOption()
	option.Password = "wrong"
	for name, make := range redisTransports {
		var err error
		// After a second without an answer the constructor takes the server to be away.
		testutil.FasterThan(t, time.Second, "the first attempt", func() {
			var transport broadcast.Transport
			if transport, err = make(broadcast.RedisOptions{Client: option, StartWithoutRedis: true}); err == nil {
				testutil.Check(t, transport.Close(t.Context()))
			}
		})
		if !errors.Is(err, broadcast.ErrRejected) {
			t.Errorf("%s: a wrong password gave %v, want ErrRejected", name, err)
		}
		if _, err := make(broadcast.RedisOptions{Client: rueidis.ClientOption{}, StartWithoutRedis: true}); err == nil {
			t.Errorf("%s: no address gave no error", name)
		}
	}
}
