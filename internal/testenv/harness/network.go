package harness

import (
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
)

// Relink cuts the link, and returns when there is another one.
func (n *Network) Relink(t *testing.T) {
	t.Helper()
	before := n.Client.Stats().Link.Reconnects
	n.Proxy.Cut(IsLink)
	Eventually(t, "there is another link", func() bool {
		link := n.Client.Stats().Link
		return link.Live && link.Reconnects > before
	})
}

// Network is a server, a node behind a proxy whose L1 holds "old" under "k", and a way to write past both.
type Network struct {
	Server Redis
	Proxy  *Proxy
	Client *nearcache.Client
	Cache  *nearcache.Cache[string]
}

// StartNetwork starts a Network. change may be nil.
func StartNetwork(t *testing.T, change func(*nearcache.Options)) *Network {
	t.Helper()
	return NetworkOn(t, StartRedis(t), change)
}

// NetworkOn is StartNetwork on a given server.
func NetworkOn(t *testing.T, server Redis, change func(*nearcache.Options)) *Network {
	t.Helper()
	n := &Network{Server: server, Proxy: StartProxy(t, server)}
	options := OptionsFor(n.Proxy)
	if change != nil {
		change(&options)
	}
	n.Client = Open(t, options)
	n.Cache = StringCache(t, n.Client, nil)
	n.Write(t, "old")
	Warm(t, n.Cache, "k", "old")
	return n
}

// Write overwrites the value from outside and returns when that was acknowledged, or a little later.
func (n *Network) Write(t *testing.T, value string) time.Time {
	t.Helper()
	n.Server.Do(t, "SET", Prefix+"k", value)
	return time.Now()
}

// Recover waits until the node serves the value from L1 again.
func (n *Network) Recover(t *testing.T, value string) {
	t.Helper()
	AwaitReady(t, n.Client)
	Eventually(t, "L1 serves again", func() bool {
		got, err := n.Cache.Get(t.Context(), "k")
		return err == nil && got == value && InLocal(n.Cache, "k")
	})
}

// HoldsBound reads until a read has begun after the staleness bound and has been answered, and fails if such a read is
// given the old value.
func (n *Network) HoldsBound(t *testing.T, overwritten time.Time) {
	t.Helper()
	for {
		began := time.Now()
		value, err := n.Cache.Get(t.Context(), "k")
		switch late := began.Sub(overwritten); {
		case late <= Bound:
			time.Sleep(time.Millisecond) // the rate of the reads
		case err == nil && value == "old":
			t.Fatalf("a read that began %v after the write was acknowledged, with a bound of %v, was given the old value", late, Bound)
		case err != nil && !errors.Is(err, nearcache.ErrUnavailable):
			t.Fatal(err)
		default:
			return
		}
	}
}
