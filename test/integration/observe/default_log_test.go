package observe_test

import (
	"context"
	"crypto/tls"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/ports"
)

// A defaultNode is a client with all defaults, 1 ms away from its Redis. Its tests replace slog.Default, so they are
// not parallel.
type defaultNode struct {
	server *Memory
	client *nearcache.Client
	cache  *nearcache.Cache[string]
	tagged *nearcache.Tagged[string] // nil unless a test sets it
}

func setDefaultLog(t *testing.T, logger *slog.Logger) {
	previous, output, flags := slog.Default(), log.Writer(), log.Flags()
	slog.SetDefault(logger)
	t.Cleanup(func() {
		slog.SetDefault(previous)
		log.SetOutput(output)
		log.SetFlags(flags)
	})
}

func captureDefaultLog(t *testing.T) *Logs {
	logs := new(Logs)
	setDefaultLog(t, logs.Logger())
	return logs
}

func openDefaultNode(t *testing.T, logger *slog.Logger) *defaultNode {
	n := &defaultNode{server: StartMemory(t)}
	n.server.SetLatency(500 * time.Microsecond)
	options := OptionsFor(n.server)
	options.Logger = logger
	dial, port := options.Redis.DialCtxFn, new(atomic.Int64)
	options.Redis.DialCtxFn = func(ctx context.Context, to string, d *net.Dialer, c *tls.Config) (net.Conn, error) {
		conn, err := dial(ctx, to, d, c)
		if err != nil { // errors of TCP differ in their local port
			return nil, fmt.Errorf("from port %d: %w", port.Add(1), err)
		}
		return conn, nil
	}
	var err error
	n.client, err = nearcache.Open(t.Context(), options)
	Check(t, err)
	t.Cleanup(func() { _ = n.client.Close(t.Context()) })
	n.cache = StringCache(t, n.client, Always("secret value"))
	return n
}

// serve reads and invalidates a batch of new keys every second.
func (n *defaultNode) serve(t *testing.T, period time.Duration, batch int) {
	padding := strings.Repeat(".", 4096) // the queue of invalidations also has a limit in bytes
	for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(time.Second) {
		// The hash tag spares rueidis a checksum of the padding at every retry.
		keys := Numbered("{secret} key "+strconv.FormatInt(time.Now().Unix(), 10)+padding, batch)
		Want(t, n.cache, keys[0], "secret value")
		_ = n.cache.Invalidate(t.Context(), keys...) // pending or lost during an outage
	}
}

func wantLines(t *testing.T, logs *Logs, text string, want int) {
	t.Helper()
	if got := strings.Count(logs.String(), text); got != want {
		t.Errorf("the log has %q %d times, want %d:\n%s", text, got, want, logs)
	}
}

func TestDefaultLogOfAFiveMinuteOutage(t *testing.T) {
	for name, test := range map[string]struct {
		begin         func(*Memory)
		batch, losses int
	}{
		"down":               {(*Memory).Kill, 1, 0},
		"hanging":            {func(m *Memory) { _ = m.Pause() }, 1, 0},
		"down, and too busy": {(*Memory).Kill, 80, 2},
	} {
		t.Run(name, func(t *testing.T) {
			VirtualAlone(t, func(t *testing.T) {
				logs, n := captureDefaultLog(t), openDefaultNode(t, nil)
				network := broadcast.NewNetwork(broadcast.NetworkOptions{})
				subscribeToNews(t, network)

				test.begin(n.server)
				network.Disconnect()
				n.serve(t, 5*time.Minute, test.batch)
				Check(t, n.server.Resume())
				Check(t, n.server.Restart(t.Context()))
				network.Connect()
				AwaitReady(t, n.client)
				_ = n.client.WaitPending(t.Context()) // the busy node has lost some

				if lines := strings.Count(logs.String(), "\n"); lines > 10 {
					t.Errorf("%d lines, want at most 10:\n%s", lines, logs)
				}
				wantLines(t, logs, `"tracking: connection is lost; will try again" server=`+n.server.Addr()+
					` hint="set nearcache.Options.Logger for details"`, 1)
				wantLines(t, logs, "invalidations are pending", 1)
				wantLines(t, logs, "an invalidation is lost: too many", test.losses)
				wantLines(t, logs, "secret", 0)
			})
		})
	}
}

func subscribeToNews(t *testing.T, network *broadcast.Network) *broadcast.Bus {
	bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	_, err = bus.Subscribe(t.Context(), "news", broadcast.Handler{
		Message: func(context.Context, broadcast.Message) error { return nil },
	})
	Check(t, err)
	return bus
}

func TestDefaultLogLimitsRepeats(t *testing.T) {
	for name, test := range map[string]struct {
		pause           time.Duration
		restarts, lines int
	}{
		"once a minute":                    {29 * time.Second, 3, 1},
		"again after a minute":             {61 * time.Second, 2, 2},
		"twice in ten minutes of flapping": {31 * time.Second, 20, 2},
		"again after ten minutes":          {31 * time.Second, 21, 3},
		"each separate outage":             {91 * time.Second, 5, 5},
	} {
		t.Run(name, func(t *testing.T) {
			VirtualAlone(t, func(t *testing.T) {
				logs, n := captureDefaultLog(t), openDefaultNode(t, nil)
				for range test.restarts {
					Check(t, n.server.Restart(t.Context()))
					time.Sleep(test.pause)
				}
				wantLines(t, logs, "connection is lost", test.lines)
			})
		})
	}
}

func TestCloseLogsLostInvalidations(t *testing.T) {
	VirtualAlone(t, func(t *testing.T) {
		logs, n := captureDefaultLog(t), openDefaultNode(t, nil)
		n.server.Kill()
		n.serve(t, time.Second, 14)
		Mentions(t, n.client.Close(endedContext()), "14 invalidations are still pending")
		wantLines(t, logs, `level=ERROR msg="nearcache: an invalidation is lost: Close`, 1)
		wantLines(t, logs, "lost=14", 1)
		wantLines(t, logs, "secret", 0)
	})
}

func TestCloseLogsTheLossesOfRedisAndOfTheBus(t *testing.T) {
	VirtualAlone(t, func(t *testing.T) {
		logs, server := captureDefaultLog(t), StartMemory(t)
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		options := OptionsFor(server)
		options.Bus, options.Tracking = subscribeToNews(t, network), nearcache.RequireBus
		client, err := nearcache.Open(t.Context(), options)
		Check(t, err)
		cache := StringCache(t, client, Always("v"))
		network.Disconnect()
		Mentions(t, cache.Invalidate(t.Context(), Numbered("a", 14)...), "pending")
		server.Kill()
		Mentions(t, cache.Invalidate(t.Context(), "b"), "pending")
		Mentions(t, client.Close(endedContext()), "still pending")
		wantLines(t, logs, `to Redis, so other nodes may serve an old value until its TTL ends" lost=1 `, 1)
		wantLines(t, logs, `to the bus, so other nodes may serve an old value until its TTL ends" lost=15 `, 1)
	})
}

// Redis hangs, and Close gives up before the call does. The virtual time also fails the test if a retry loop is left.
func TestCloseLogsAnInvalidationThatIsStillRunning(t *testing.T) {
	for name, call := range map[string]func(context.Context, *defaultNode) error{
		"Invalidate":        func(ctx context.Context, n *defaultNode) error { return n.cache.Invalidate(ctx, "1") },
		"Set":               func(ctx context.Context, n *defaultNode) error { return n.cache.Set(ctx, "1", "v") },
		"Forget":            func(ctx context.Context, n *defaultNode) error { return n.client.Forget(ctx, Prefix+"1") },
		"InvalidateTag":     func(ctx context.Context, n *defaultNode) error { return n.tagged.InvalidateTag(ctx, "all") },
		"Tagged.Invalidate": func(ctx context.Context, n *defaultNode) error { return n.tagged.Invalidate(ctx, "1") },
		"InvalidatePrefix":  func(ctx context.Context, n *defaultNode) error { return n.client.InvalidatePrefix(ctx, Prefix) },
	} {
		t.Run(name, func(t *testing.T) {
			VirtualAlone(t, func(t *testing.T) {
				logs, n := captureDefaultLog(t), openDefaultNode(t, nil)
				var err error
				n.tagged, err = nearcache.NewTagged(n.client, nearcache.Config[string]{
					Name: "tagged", Prefix: Prefix + "t:", Load: Always("v"),
				}, func(string) []string { return []string{"all"} })
				Check(t, err)
				Check(t, n.server.Pause())
				failure := make(chan error, 1)
				go func() { failure <- call(context.Background(), n) }()
				time.Sleep(10 * time.Millisecond)
				Mentions(t, n.client.Close(endedContext()), "still running")
				if name == "Tagged.Invalidate" { // it is still reading its tags, and Close does not wait for readers
					time.Sleep(nearcache.DefaultRemoteTimeout)
				}
				wantLines(t, logs, "an invalidation is lost: Close", 1) // before the program can exit
				Mentions(t, <-failure, "closed")
			})
		})
	}
}

func endedContext() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

func TestDefaultLogIsSilentOnAHealthyRedis(t *testing.T) {
	VirtualAlone(t, func(t *testing.T) {
		logs, n := captureDefaultLog(t), openDefaultNode(t, nil)
		subscribeToNews(t, broadcast.NewNetwork(broadcast.NetworkOptions{}))
		n.serve(t, 2*time.Minute, 10)
		n.server.Do(t, "FLUSHALL")
		_ = n.cache.Invalidate(endedContext(), "last") // pending, and delivered by Close
		_ = n.client.Close(endedContext())
		wantLines(t, logs, "\n", 0)
	})
}

// Only the first failure that no caller gets is logged, so a missing row must not count as one.
func TestDefaultLogOmitsAMissingRowWhoseReaderHasLeft(t *testing.T) {
	VirtualAlone(t, func(t *testing.T) {
		logs, n := captureDefaultLog(t), openDefaultNode(t, nil)
		failures := map[string]error{"missing": sql.ErrNoRows, "broken": errors.New("no such table")}
		Check(t, n.cache.Close(t.Context()))
		slow := StringCache(t, n.client, func(_ context.Context, key string) (string, error) {
			time.Sleep(time.Second)
			return "", failures[key]
		})
		for lines, key := range []string{"missing", "broken"} {
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			_, _ = slow.Get(ctx, key)
			cancel()
			time.Sleep(2 * time.Second)
			wantLines(t, logs, "\n", lines)
		}
		wantLines(t, logs, "no such table", 1)
	})
}

func TestDiscardHandlerSilencesAClient(t *testing.T) {
	VirtualAlone(t, func(t *testing.T) {
		logs, n := captureDefaultLog(t), openDefaultNode(t, slog.New(slog.DiscardHandler))
		n.server.Kill()
		n.serve(t, time.Minute, 1)
		Mentions(t, n.client.Close(endedContext()), "still pending")
		wantLines(t, logs, "\n", 0)
	})
}

// A blockedHandler blocks until its channel is closed, like a handler that writes to a full pipe.
type blockedHandler struct {
	slog.Handler
	until <-chan struct{}
	calls *atomic.Int64
}

func (h blockedHandler) Handle(context.Context, slog.Record) error {
	h.calls.Add(1)
	<-h.until
	return nil
}

func TestBlockedDefaultLogHoldsUpNeitherReconnectNorClose(t *testing.T) {
	VirtualAlone(t, func(t *testing.T) {
		handler := blockedHandler{new(Logs).Logger().Handler(), t.Context().Done(), new(atomic.Int64)}
		setDefaultLog(t, slog.New(handler))
		n := openDefaultNode(t, nil)
		for range 5 {
			Check(t, n.server.Restart(t.Context()))
			time.Sleep(2 * time.Minute)
			AwaitReady(t, n.client)
		}
		if calls := handler.calls.Load(); calls != 1 {
			t.Errorf("%d goroutines wait for the handler with one message, want 1", calls)
		}

		// Without a deadline, Close also logs advice.
		n.server.Kill()
		n.serve(t, time.Second, 1)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(3*time.Second, cancel)
		began := time.Now()
		Mentions(t, n.client.Close(ctx), "still pending")
		if took := time.Since(began); took > 3*time.Second+nearcache.DefaultRemoteTimeout {
			t.Errorf("Close took %v", took)
		}
	})
}

func TestDefaultLogNamesAWrongPort(t *testing.T) {
	address := ports.ForTest(t).Addr()
	for cause, dial := range map[string]func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error){
		"connection refused": nil,
		"connect has failed": func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
			return nil, errors.New("the proxy has rejected the password hunter2")
		},
	} {
		logs := captureDefaultLog(t)
		options, err := nearcache.ParseURL("redis://" + address)
		Check(t, err)
		options.StartWithoutRedis, options.Redis.DialCtxFn = true, dial
		client, err := nearcache.Open(t.Context(), options)
		Check(t, err)
		Eventually(t, "the warning", func() bool { return strings.Contains(logs.String(), "Redis is unavailable") })
		Check(t, client.Close(t.Context()))
		_, line, _ := strings.Cut(logs.String(), "Redis is unavailable")
		line, _, _ = strings.Cut(line, "\n")
		if !strings.Contains(line, "server="+address) || !strings.Contains(line, cause) || strings.Contains(line, "hunter2") {
			t.Errorf("want the address and %q, and no password: %s", cause, line)
		}
	}
}
