package topology_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/tracking"
)

// The name moves before each of the connections that Open makes.
func TestFailoverDuringOpen(t *testing.T) {
	t.Parallel()
	for last, step := false, 1; !last; step++ {
		t.Run(fmt.Sprint("connection ", step), func(t *testing.T) {
			m := &moving{old: redistest.Start(t, redistest.Config{})}
			m.next = redistest.StartReplica(t, m.old, redistest.Config{})
			m.name = redistest.StartName(t, m.old)
			options := OptionsAt(m.name.Addr())
			var mu sync.Mutex
			dialed, opened := 0, false
			options.Redis.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
				mu.Lock()
				if dialed++; dialed == step && !opened {
					Check(t, m.next.AwaitInSync(t.Context()))
					m.failover(t)
				}
				mu.Unlock()
				return dialer.DialContext(ctx, "tcp", address)
			}
			m.client = Open(t, options)
			mu.Lock()
			opened, last = true, dialed < step
			mu.Unlock()
			m.cache = StringCache(t, m.client, nil)
			Check(t, m.cache.Set(t.Context(), "k", "v"))
			if value, ok := Stored(t, m.old, Prefix+"k"); value != "v" || !ok {
				t.Errorf("the primary holds %q, %v", value, ok)
			}
			m.old.Do(t, "SET", Prefix+"k", "changed")
			Want(t, m.cache, "k", "changed", nearcache.Fresh())
		})
	}
}

// The server stops while a fence waits for its answer, and the name moves.
func TestFailoverDuringFence(t *testing.T) {
	t.Parallel()
	m := startMoving(t, Impatient)
	Check(t, m.cache.Set(t.Context(), "k", "before"))
	Warm(t, m.cache, "k", "before")
	Check(t, m.next.AwaitInSync(t.Context()))
	Check(t, m.old.Pause())
	fenced := make(chan error, 1)
	go func() { fenced <- m.client.Fence(t.Context()) }()
	m.next.Do(t, "REPLICAOF", "NO", "ONE")
	m.next.Do(t, "SET", Prefix+"k", "after")
	m.name.Lead(m.next)
	if err := Receive(t, "the fence ends", fenced); err == nil {
		Want(t, m.cache, "k", "after")
	} else if !errors.Is(err, tracking.ErrLinkDown) {
		t.Errorf("the fence: %v", err)
	}
	Check(t, m.old.Resume()) // which still takes itself for the primary
	Eventually(t, "there is another link", func() bool { link := m.client.Stats().Link; return link.Reconnects > 0 && link.Live })
	Want(t, m.cache, "k", "after", nearcache.Fresh())
}

// The name moves while a loader runs. What it loads is served, and the new primary, which has a copy of the lease, does not keep anybody waiting.
func TestFailoverDuringLease(t *testing.T) {
	t.Parallel()
	m := startMoving(t, func(o *nearcache.Options) { o.RemoteTimeout = 5 * time.Second })
	loading := NewCheckpoint(t)
	config := nearcache.Config[string]{Name: "loaded", Prefix: Prefix + "loaded:", Codec: nearcache.String(), LoadTimeout: time.Minute}
	config.Load = func(context.Context, string) (string, error) {
		loading.Pass()
		return "v", nil
	}
	cache := NewCache(t, m.client, config)
	loading.Arm()
	first := Reading(t.Context(), cache, "k")
	<-loading.Reached
	Check(t, m.next.AwaitInSync(t.Context()))
	m.failover(t)
	loading.Release()
	if a := Receive(t, "the reader has the value", first); a.Value != "v" || a.Err != nil {
		t.Errorf("%q, %v", a.Value, a.Err)
	}
	other := NewCache(t, Open(t, OptionsAt(m.name.Addr())), config)
	if a := Receive(t, "another node has the value", Reading(t.Context(), other, "k")); a.Value != "v" || a.Err != nil {
		t.Errorf("of another node: %q, %v", a.Value, a.Err)
	}
}

// A deletion waits for Redis when the client is closed, and then the name moves.
func TestFailoverDuringClose(t *testing.T) {
	t.Parallel()
	m := startMoving(t, Impatient)
	m.old.Do(t, "SET", Prefix+"k", "before")
	Check(t, m.next.AwaitInSync(t.Context()))
	Check(t, m.old.Pause())
	if err := m.cache.Delete(t.Context(), "k"); !errors.Is(err, nearcache.ErrPending) {
		t.Errorf("Delete: %v", err)
	}
	closed := make(chan error, 1)
	go func() { closed <- m.client.Close(t.Context()) }()
	m.next.Do(t, "REPLICAOF", "NO", "ONE")
	m.name.Lead(m.next)
	Check(t, Receive(t, "the client is closed", closed))
	if value, ok := Stored(t, m.next, Prefix+"k"); ok {
		t.Errorf("the new primary still holds %q", value)
	}
	Check(t, m.old.Resume())
}
