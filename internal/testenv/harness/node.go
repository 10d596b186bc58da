package harness

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/tracking"
)

const (
	// Prefix is the prefix that every node tracks, and the default of every cache.
	Prefix = "test:"

	// Bound is the MaxStaleness of a node whose bound is tested.
	Bound = 300 * time.Millisecond

	// Lenient is the MaxStaleness on a real server. A heartbeat that a busy machine delays must not make reads fence or fetch alone.
	Lenient = 10 * time.Second

	// Endless is a bound that no test reaches, so something else must protect the node.
	Endless = 10 * time.Minute

	// Slow is the RemoteTimeout on a real server, and with it the deadline of the link. A busy machine must not look like an outage.
	Slow = 30 * time.Second
)

// OptionsFor returns the options of a node on one server, or behind a [Proxy] to one. On a real server its MaxStaleness is Lenient.
func OptionsFor(server interface{ Addr() string }) nearcache.Options {
	options := OptionsAt(server.Addr())
	if !isVirtualAddress(server.Addr()) {
		options.MaxStaleness = Lenient
	}
	return options
}

// OptionsAt returns the options of a node with the default MaxStaleness. It is for tests of that bound, and for addresses that are not one server.
func OptionsAt(address string) nearcache.Options {
	options := nearcache.Options{Prefixes: []string{Prefix}, RemoteTimeout: Slow}
	options.Redis.InitAddress = []string{address}
	options.Redis.PipelineMultiplex = 1 // two connections; the default depends on GOMAXPROCS
	if isVirtualAddress(address) {
		options.Redis.DialCtxFn, options.RemoteTimeout = dialVirtual, nearcache.DefaultRemoteTimeout
	}
	// The default buffers are for throughput, and some tests have dozens of nodes.
	options.Redis.ReadBufferEachConn = 16 << 10
	options.Redis.WriteBufferEachConn = 16 << 10
	return options
}

// OneConnection makes a node send all data over one connection, which exists once the node is open. With several, a proxy might hold back
// the handshake of a new connection instead of the command.
func OneConnection(options *nearcache.Options) {
	options.Redis.PipelineMultiplex = -1
	options.Redis.BlockingPoolSize = 100 // so that lone reads share it
}

// Impatient is for a test on real servers that has to wait for RemoteTimeout, because a server hangs or a command is retried until then.
func Impatient(options *nearcache.Options) { options.RemoteTimeout = 4 * time.Second }

// Open opens a node that is closed with the test.
func Open(t testing.TB, options nearcache.Options) *nearcache.Client {
	t.Helper()
	if options.Logger == nil {
		options.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
	}
	client, err := openPatiently(Bounded(t), options)
	Check(t, err)
	t.Cleanup(func() { CloseNode(t, client) })
	if options.Redis.ReadNodeSelector == nil && !options.FollowReplicas { // a fence would change which server is read
		fenceWith(t, client, client)
	}
	return client
}

// openPatiently tries again while a busy machine explains the failure.
func openPatiently(ctx context.Context, options nearcache.Options) (*nearcache.Client, error) {
	for {
		client, err := nearcache.Open(ctx, options)
		if !busyMachineExplains(err, options) || ctx.Err() != nil {
			return client, err
		}
	}
}

// busyMachineExplains reports whether a real server has not answered within a RemoteTimeout that is below Slow.
func busyMachineExplains(err error, options nearcache.Options) bool {
	isReal := !slices.ContainsFunc(options.Redis.InitAddress, isVirtualAddress)
	linkIsSilent := errors.Is(err, tracking.ErrLinkDown) && strings.Contains(err.Error(), "no reply within")
	timedOut := linkIsSilent || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
	return isReal && timedOut && options.RemoteTimeout < Slow
}

// CloseNode closes a node, and fails the test if that returns an error.
//
// In a cleanup, the in-memory servers have no latency meanwhile. rueidis holds the mutex of its pool while it waits for
// the last reply on each connection. A goroutine that waits for that mutex stops virtual time, so a delayed reply would
// never arrive.
func CloseNode(t testing.TB, client *nearcache.Client) {
	t.Helper()
	if inCleanup := t.Context().Err() != nil; inCleanup {
		setInstant(t, true)
		defer setInstant(t, false)
	}
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	if err := client.Close(ctx); err != nil {
		t.Errorf("close: %v", err)
	}
}

// CloseForbidden closes a node whose only pending work is deletions that the ACL forbids.
func CloseForbidden(t testing.TB, client *nearcache.Client) {
	t.Helper()
	Mentions(t, client.Close(Bounded(t)), "NOPERM", "still pending")
}

// Fence returns when the node has applied every earlier write.
func Fence(t testing.TB, client *nearcache.Client) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	Check(t, client.Fence(ctx))
}

// AwaitReady waits until the link is live.
func AwaitReady(t testing.TB, client *nearcache.Client) {
	t.Helper()
	Eventually(t, "the link is live", func() bool { return client.Health().Ready })
}

// AwaitDown waits until the node knows that its link is down.
func AwaitDown(t testing.TB, client *nearcache.Client) {
	t.Helper()
	Eventually(t, "the link is down", func() bool {
		health := client.Health()
		return !health.Ready && !health.Link.Live // a failed data connection ends Ready while L1 still serves
	})
}

// StatsOf returns the statistics of the cache with the default name.
func StatsOf(client *nearcache.Client) nearcache.CacheStats { return client.Stats().Caches["test"] }

// WithCanary opens a node with a canary that waits long for its push, unless change says otherwise.
func WithCanary(t *testing.T, interval time.Duration, change func(*nearcache.Options)) *Verified {
	t.Helper()
	return NewVerified(t, func(o *nearcache.Options) {
		o.Verify = nearcache.Verify{}
		o.Canary = interval
		o.MaxStaleness = Endless
		if change != nil {
			change(o)
		}
	}, FromSource)
}

// Degrading has a node degrade, with this life in L1.
func Degrading(options *nearcache.Options, ttl time.Duration) {
	options.Tracking, options.DegradedTTL = nearcache.Degrade, ttl
}

// TrackKeys gives a node per-key tracking.
func TrackKeys(options *nearcache.Options) { options.Tracking = nearcache.RequireKeyTracking }

// AwaitMode waits until the node is in a mode.
func AwaitMode(t *testing.T, client *nearcache.Client, mode nearcache.Mode) {
	t.Helper()
	Eventually(t, fmt.Sprintf("the mode is %v", mode), func() bool { return client.Health().Mode == mode })
}
