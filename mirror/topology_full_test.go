//go:build full

package mirror_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestAClusterFailover(t *testing.T) {
	t.Parallel()
	c := startClustered(t, redistest.ClusterConfig{})
	c.Mirror = open(t, c.Client)
	primary := c.OwnerOf(t, "key0")
	replica, err := c.ReplicaOf(t.Context(), primary)
	Check(t, err)
	Check(t, c.Failover(t.Context(), replica, ""))
	c.write("key0", "new")
	c.wantFresh()

	// One primary that is down takes the whole mirror past its bound.
	replica.Kill()
	Eventually(t, "reads fail", func() bool {
		_, err := c.Len(t.Context())
		return errors.Is(err, nearcache.ErrUnavailable)
	})
}

func TestASentinelFailover(t *testing.T) {
	t.Parallel()
	group := redistest.StartSentinel(t, redistest.SentinelConfig{})
	options := OptionsAt("")
	options.Redis.InitAddress, options.Redis.Sentinel.MasterSet = group.Addresses(), redistest.SentinelMaster
	Impatient(&options)
	m := open(t, Open(t, options))
	old := group.Servers[0]
	Check(t, group.Failover(t.Context()))
	Check(t, group.AwaitPrimaryOtherThan(t.Context(), old))
	old.Kill()
	group.Servers[1].Do(t, "SET", Prefix+"k", "new")
	wantFresh(t, m, items{"k": "new"})
}

func TestReplicas(t *testing.T) {
	for name, startWith := range map[string]func(*testing.T, int, func(*Replicated, *nearcache.Options)) *Replicated{"read": StartReplicated, "followed": StartFollowing} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := startWith(t, 1, nil)
			m := open(t, n.Client)
			n.Write(t, "k", "old")
			wantFresh(t, m, items{"k": "old"})
			n.Replicas[0].Kill()
			n.Write(t, "k", "new")
			wantFresh(t, m, items{"k": "new"})
		})
	}
}

// A slowLink delays what a tracking connection receives.
type slowLink struct {
	net.Conn
	slow   *atomic.Bool
	tracks atomic.Bool
}

func (c *slowLink) Write(data []byte) (int, error) {
	if bytes.Contains(data, []byte("BCAST")) {
		c.tracks.Store(true)
	}
	return c.Conn.Write(data)
}

func (c *slowLink) Read(data []byte) (int, error) {
	n, err := c.Conn.Read(data)
	if c.tracks.Load() && c.slow.Load() {
		time.Sleep(100 * time.Millisecond)
	}
	return n, err
}

// The key leaves the last server for the first while the first one's keys are decoded, so no SCAN returns it.
func TestAKeyThatMovesBehindTheScan(t *testing.T) {
	t.Parallel()
	var slow atomic.Bool
	c := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, func(o *nearcache.Options) {
		o.MaxStaleness = Lenient
		o.Redis.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
			conn, err := dialer.DialContext(ctx, "tcp", address)
			if err != nil {
				return nil, err
			}
			return &slowLink{Conn: conn, slow: &slow}, nil
		}
	})
	keys := c.KeyOfEach(t)
	slices.SortFunc(keys, func(a, b string) int { return strings.Compare(c.OwnerOf(t, a).Addr(), c.OwnerOf(t, b).Addr()) })
	first, moving := keys[0], keys[2]
	c.Write(t, first, "v")
	c.Write(t, moving, "v")
	slot, to := c.SlotOf(t, moving), c.OwnerOf(t, first)
	from, err := c.BeginMigration(t.Context(), slot, to)
	Check(t, err)
	Fence(t, c.Client)
	slow.Store(true)
	migrate := sync.OnceValue(func() error { return c.MigrateKeys(t.Context(), slot, from, to) })
	f := fixture{t: t, Mirror: open(t, c.Client, func(c *config) {
		c.Codec.Decode = func(data []byte) (string, error) { return string(data), migrate() }
	})}
	f.wantAll(items{first: "v", moving: "v"})
}
