package guarantees_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const (
	items        = "item:" // the prefix of the cache under test
	maxStaleness = nearcache.DefaultMaxStaleness
	longer       = 5 * maxStaleness // DegradedTTL, StaleLimit, or LocalTTL without Redis

	absent = "(absent)" // the answer for ErrNotFound
	failed = "(failed)" // the answer for errSource
)

var errSource = errors.New("the source is down")

// A mode is a way to run typed caches. README.md has a column for each group of modes.
type mode struct {
	name    string
	bound   time.Duration // how long an overwritten value is served if no invalidation arrives; 0 if L1 is not used
	real    bool          // needs real servers, and so real time
	noL1    bool          // even before a stall
	busOnly bool
	start   func(*testing.T) deployment
}

// A deployment is the node under test and a peer. After stall, no invalidation reaches the node.
type deployment struct {
	node, peer *nearcache.Client
	stall      func()
	heal       func() // ends the stall of a bus
}

var modes = []mode{
	{name: "primary", bound: maxStaleness, start: halfOpen},
	{name: "RequireKeyTracking", bound: maxStaleness, start: keyTracking(holdLink)},
	{name: "RequireKeyTracking, connected", bound: maxStaleness, start: keyTracking(func(*Proxy) {})},
	{name: "ReadNodeSelector", bound: maxStaleness, real: true, start: replicated(StartReplicated)},
	{name: "FollowReplicas", bound: maxStaleness, real: true, start: replicated(StartFollowing)},
	{name: "ModeBroadcast", bound: longer, start: degraded(nearcache.ModeBroadcast, longer)},
	{name: "ModeTTL", bound: longer, start: degraded(nearcache.ModeTTL, longer)},
	{name: "ModeOff", noL1: true, start: degraded(nearcache.ModeOff, nearcache.NoLocal)},
	{name: "BypassLocal", start: disconnected(nearcache.BypassLocal, 0)},
	{name: "ServeStale", bound: longer, start: disconnected(nearcache.ServeStale, longer)},
	{name: "untracked", noL1: true, start: untracked},
	{name: "bus only", bound: longer, busOnly: true, start: busOnly},
}

func optionsAt(address string) nearcache.Options {
	options := OptionsAt(address)
	options.Prefixes = append(options.Prefixes, items)
	return options
}

func behindProxy(t *testing.T, policy nearcache.DisconnectPolicy, staleLimit time.Duration) (deployment, *Proxy) {
	server := StartMemory(t)
	proxy := StartProxy(t, server)
	options := optionsAt(proxy.Addr())
	options.OnDisconnect, options.StaleLimit = policy, staleLimit
	return deployment{node: Open(t, options), peer: Open(t, optionsAt(server.Addr()))}, proxy
}

func halfOpen(t *testing.T) deployment {
	d, proxy := behindProxy(t, nearcache.BypassLocal, 0)
	d.stall = func() { proxy.Hold(LinkReplies) }
	return d
}

func holdLink(proxy *Proxy) { proxy.Hold(LinkReplies) }

func keyTracking(stall func(*Proxy)) func(*testing.T) deployment {
	return func(t *testing.T) deployment {
		d, proxy := mixedModes(t, StartMemory(t))
		d.stall = func() { stall(proxy) }
		return d
	}
}

// mixedModes starts a node with RequireKeyTracking, and a peer with BCAST.
func mixedModes(t *testing.T, server *Memory) (deployment, *Proxy) {
	proxy := StartProxy(t, server)
	options := optionsAt(proxy.Addr())
	TrackKeys(&options)
	return deployment{node: Open(t, options), peer: Open(t, optionsAt(server.Addr()))}, proxy
}

func disconnected(policy nearcache.DisconnectPolicy, staleLimit time.Duration) func(*testing.T) deployment {
	return func(t *testing.T) deployment {
		d, proxy := behindProxy(t, policy, staleLimit)
		d.stall = func() {
			proxy.RefuseLinks(true)
			AwaitDown(t, d.node)
		}
		return d
	}
}

func untracked(t *testing.T) deployment {
	d, _ := behindProxy(t, nearcache.BypassLocal, 0)
	Check(t, d.node.SetUntracked(items))
	Eventually(t, "there is a new link", func() bool { link := d.node.Stats().Link; return link.Live && link.Reconnects > 0 })
	d.stall = func() {}
	return d
}

type startReplicas func(*testing.T, int, func(*Replicated, *nearcache.Options)) *Replicated

func replicated(start startReplicas) func(*testing.T) deployment {
	return func(t *testing.T) deployment {
		n := start(t, 1, func(_ *Replicated, o *nearcache.Options) {
			o.Prefixes, o.MaxStaleness = append(o.Prefixes, items), maxStaleness
		})
		return deployment{node: n.Client, peer: Open(t, optionsAt(n.Primary.Addr())), stall: func() {
			if _, reads := n.Reader(); reads {
				n.AwaitPosition(t) // until then, the node reads the key at the primary
			}
			n.Stream.Hold(DataReplies)
		}}
	}
}

func degraded(mode nearcache.Mode, ttl time.Duration) func(*testing.T) deployment {
	return func(t *testing.T) deployment {
		server := StartMemory(t)
		server.Server.Disable("CLIENT TRACKING")
		options := optionsAt(server.Addr())
		Degrading(&options, ttl)
		var d deployment
		if mode == nearcache.ModeBroadcast {
			d = onBus(t, options)
		} else {
			d = deployment{node: Open(t, options), peer: Open(t, options), stall: func() {}}
		}
		AwaitMode(t, d.node, mode)
		return d
	}
}

func busOnly(t *testing.T) deployment { return onBus(t, nearcache.Options{}) }

func onBus(t *testing.T, options nearcache.Options) deployment {
	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	open := func() *nearcache.Client {
		bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
		Check(t, err)
		t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
		options.Bus = bus
		return Open(t, options)
	}
	return deployment{
		node: open(), peer: open(),
		stall: func() { network.SetFaults(broadcast.Faults{Loss: 1}) },
		heal:  func() { network.SetFaults(broadcast.Faults{}) },
	}
}

// A fleet is a deployment with a cache on both nodes. The source begins with "old" under the key "k".
type fleet struct {
	mode
	deployment
	cache, peerCache *nearcache.Cache[string]

	source          *Source
	sourceDown      atomic.Bool
	fetched, loaded *Checkpoint // after the reply of Redis, and after the loader has read the source
}

func newFleet(t *testing.T, m mode, d deployment, failSafe nearcache.FailSafe) *fleet {
	f := &fleet{mode: m, deployment: d, source: NewSource(map[string]string{"k": "old"}), fetched: NewCheckpoint(t), loaded: NewCheckpoint(t)}
	config := nearcache.Config[string]{Name: items, Prefix: items, Codec: HookedCodec(f.fetched, nil), FailSafe: failSafe, LoadTimeout: Patience, Load: f.load}
	if m.busOnly {
		config.LocalTTL = m.bound
	}
	f.cache, f.peerCache = NewCache(t, d.node, config), NewCache(t, d.peer, config)
	return f
}

func (f *fleet) load(ctx context.Context, key string) (string, error) {
	if f.sourceDown.Load() {
		return "", errSource
	}
	defer f.loaded.Pass()
	return f.source.Load(ctx, key)
}

// inEachMode runs a subtest for each mode.
func inEachMode(t *testing.T, failSafe nearcache.FailSafe, test func(*testing.T, *fleet)) {
	t.Parallel()
	for _, m := range modes {
		body := func(t *testing.T) { test(t, newFleet(t, m, m.start(t), failSafe)) }
		if m.real {
			t.Run(m.name, func(t *testing.T) { t.Parallel(); body(t) })
		} else {
			RunVirtual(t, m.name, body)
		}
	}
}

// read returns the node's value of "k", or absent, or failed.
func (f *fleet) read(t *testing.T, options ...nearcache.ReadOption) string {
	t.Helper()
	value, err := f.cache.Get(Bounded(t), "k", options...)
	switch {
	case errors.Is(err, nearcache.ErrNotFound):
		return absent
	case errors.Is(err, errSource):
		return failed
	}
	Check(t, err)
	return value
}

func (f *fleet) want(t *testing.T, want string, options ...nearcache.ReadOption) {
	t.Helper()
	if got := f.read(t, options...); got != want {
		t.Fatalf("read %q, want %q", got, want)
	}
}

// warm reads "old" until L1 answers, or once in a mode without L1.
func (f *fleet) warm(t *testing.T) {
	t.Helper()
	hits := func() uint64 { stats := f.node.Stats().Caches[items]; return stats.LocalHits + stats.LocalStale }
	Eventually(t, "L1 answers", func() bool {
		before := hits()
		f.want(t, "old")
		return hits() > before || f.noL1
	})
}

// change commits a value or absent to the source, and invalidates the key on the peer.
func (f *fleet) change(t *testing.T, value string) {
	t.Helper()
	if value == absent {
		f.source.Delete("k")
	} else {
		f.source.Set("k", value)
	}
	Check(t, f.peerCache.Delete(Bounded(t), "k"))
}

// converges follows a change. It reads until the mode's bound has passed. Reads may return "old" within the staleness
// bound, but not after the first one that returned want. The result is how long "old" was served.
func (f *fleet) converges(t *testing.T, want string) (served time.Duration) {
	t.Helper()
	changed, seen := time.Now(), false
	Eventually(t, "the bound has passed", func() bool {
		age := time.Since(changed)
		switch got := f.read(t); {
		case got == want:
			seen = true
		case got == "old" && !seen && age < f.bound:
			served = age
		default:
			t.Fatalf("%v after the change, with a bound of %v: read %q, want %q (read before: %v)", age, f.bound, got, want, seen)
		}
		return age >= f.bound
	})
	return served
}
