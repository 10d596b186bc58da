package topology_test

import (
	"context"
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// sentinelNode is a node of a fleet on a primary that sentinels name.
type sentinelNode struct {
	*redistest.Sentinel
	client *nearcache.Client
	cache  *nearcache.Cache[string]
}

func sentinelOptions(s *redistest.Sentinel) nearcache.Options {
	options := OptionsAt("")
	options.Redis.InitAddress = s.Addresses()
	options.Redis.Sentinel.MasterSet = redistest.SentinelMaster
	return options
}

func startSentinel(t *testing.T, config redistest.SentinelConfig) *sentinelNode {
	t.Helper()
	n := &sentinelNode{Sentinel: redistest.StartSentinel(t, config)}
	n.client = Open(t, sentinelOptions(n.Sentinel))
	n.cache = StringCache(t, n.client, nil)
	return n
}

func (n *sentinelNode) primary(t *testing.T) *redistest.Server {
	t.Helper()
	primary, err := n.Primary(t.Context())
	Check(t, err)
	return primary
}

// hold writes to the primary that the sentinels name, and reads until L1 serves the value. Once the node knows that
// primary, no read past the staleness bound may return another value. Until then the node is coherent with the former
// primary, which may live on.
func (n *sentinelNode) hold(t *testing.T, key, value string) {
	t.Helper()
	n.write(t, key, value)
	acknowledged, primary := time.Now(), n.primary(t)
	Eventually(t, "L1 serves what the primary holds", func() bool {
		began, links := time.Now(), n.client.Stats().Links
		known := len(links) == 1 && links[0].Server == primary.Addr()
		got, err := n.cache.Get(t.Context(), key)
		if known && err == nil && got != value && began.Sub(acknowledged) > nearcache.DefaultMaxStaleness {
			t.Fatalf("%v after %q was acknowledged a read returned %q", began.Sub(acknowledged), value, got)
		}
		return known && err == nil && got == value && InLocal(n.cache, key)
	})
}

// write writes to the primary that the sentinels name, from outside.
func (n *sentinelNode) write(t *testing.T, key, value string) {
	t.Helper()
	n.primary(t).Do(t, "SET", Prefix+key, value)
}

// lives shows that the node is coherent again and writes to the primary.
func (n *sentinelNode) lives(t *testing.T) {
	t.Helper()
	n.hold(t, "k", "written after")
	Check(t, n.cache.Set(t.Context(), "own", "v"))
	if got, err := n.primary(t).Command(t.Context(), "GET", Prefix+"own").ToString(); err != nil || got != "v" {
		t.Errorf("the primary holds %q, %v", got, err)
	}
	Want(t, n.cache, "own", "v", nearcache.Fresh())
	Check(t, n.client.Fence(t.Context()))
}

// A primary that is in order is replaced: it is told, becomes a replica, and its clients are cut off.
func TestSentinelFailover(t *testing.T) {
	t.Parallel()
	n := startSentinel(t, redistest.SentinelConfig{})
	n.hold(t, "k", "before")
	Check(t, n.Failover(t.Context()))
	n.hold(t, "k", "after")
	n.lives(t)
}

// Whoever is connected does not need the sentinels until the primary changes.
func TestSentinelsAway(t *testing.T) {
	t.Parallel()
	n := startSentinel(t, redistest.SentinelConfig{})
	primary := n.primary(t)
	for _, watcher := range n.Sentinels {
		watcher.Kill()
	}
	for _, value := range []string{"1", "2"} {
		primary.Do(t, "SET", Prefix+"k", value)
		acknowledged := time.Now()
		Eventually(t, "L1 serves what the primary holds", func() bool {
			began := time.Now()
			got, err := n.cache.Get(t.Context(), "k")
			Check(t, err)
			if got != value && began.Sub(acknowledged) > nearcache.DefaultMaxStaleness {
				t.Fatalf("%v after %q was acknowledged a read returned %q", began.Sub(acknowledged), value, got)
			}
			return got == value && InLocal(n.cache, "k")
		})
	}
	if health := n.client.Health(); !health.Ready {
		t.Errorf("%+v", health)
	}
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	_, err := nearcache.Open(ctx, sentinelOptions(n.Sentinel))
	Mentions(t, err, "no sentinel", redistest.SentinelMaster, n.Addresses()[0], "Options.Redis.InitAddress")
}

// The address of a deleted pod is unresponsive. Open does not wait for it while other sentinels answer.
func TestOpenBesideASilentSentinel(t *testing.T) {
	t.Parallel()
	options := sentinelOptions(redistest.StartSentinel(t, redistest.SentinelConfig{}))
	silent := options.Redis.InitAddress[0]
	silence, end := context.WithTimeout(t.Context(), Patience/4)
	defer end()
	options.Redis.Sentinel.Dialer.Timeout = Patience
	options.Redis.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
		if address == silent {
			<-silence.Done()
		}
		return dialer.DialContext(ctx, "tcp", address)
	}
	Open(t, options)
	if silence.Err() != nil {
		t.Error("Open has waited for the silent sentinel")
	}
}

func TestSentinelsThatDoNotKnowTheName(t *testing.T) {
	t.Parallel()
	s := redistest.StartSentinel(t, redistest.SentinelConfig{})
	options := sentinelOptions(s)
	options.Redis.Sentinel.MasterSet = "misspelt"
	_, err := nearcache.Open(t.Context(), options)
	Mentions(t, err, `"misspelt"`, "Options.Redis.Sentinel.MasterSet", "SENTINEL MASTERS")
}
