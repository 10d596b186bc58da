package primary_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// In these tests, a node's own write falls between its fetch and its load. The deletion stays pending, so Redis has no
// tombstone when the load asks.

// A lossyNode is a client whose deletions and tombstones do not reach Redis for a while.
type lossyNode struct {
	*fleet
	*nearcache.Client
	proxy *Proxy
}

const lossLasts = 1500 * ms

func (f *fleet) lossyNode() lossyNode {
	proxy := StartProxy(f, f.server)
	options := OptionsFor(proxy)
	options.Redis.DisableAutoPipelining = true // so that a lost command fails no other
	return lossyNode{f, Open(f.T, options), proxy}
}

// writeAt commits the row "new" just before Redis gets the first command that matches, and calls invalidate.
func (n lossyNode) writeAt(matches func(Request) bool, invalidate func(context.Context) error) {
	var written, losing atomic.Bool
	n.Cleanup(func() {
		n.proxy.SetIntercept(nil)
		if !written.Load() {
			n.Error("no command has matched")
		}
	})
	n.proxy.SetIntercept(func(command []string) ([]string, bool) {
		request := Request{Args: command}
		if !matches(request) || written.Swap(true) {
			return command, !losing.Load() || !invalidates(request)
		}
		losing.Store(true)
		time.AfterFunc(lossLasts, func() { losing.Store(false) })
		n.commit(key, "new")
		ctx, cancel := context.WithTimeout(n.Context(), 10*ms)
		defer cancel()
		if err := invalidate(ctx); !errors.Is(err, nearcache.ErrPending) {
			n.Errorf("the invalidation has returned %v, want ErrPending", err)
		}
		return command, true
	})
}

// invalidates reports whether a command deletes keys, or writes a tombstone or a tag's generation.
func invalidates(r Request) bool {
	if !r.Is("SET") {
		return r.Is("DEL") || r.Is("UNLINK") || r.Is("SCAN")
	}
	name := r.Args[1]
	isTombstone := strings.Contains(name, "\x00lag") && !strings.Contains(name, "\x00lock")
	return isTombstone || strings.HasPrefix(name, Prefix+"tag:")
}

func isLease(r Request) bool { return r.Is("SET") && strings.HasSuffix(r.Args[1], key) }

// deletion returns one of the ways to invalidate key in a cache without tags.
func (n lossyNode) deletion(name string, c cache) func(context.Context) error {
	return map[string]func(context.Context) error{
		"one key":  func(ctx context.Context) error { return c.Invalidate(ctx, key) },
		"two keys": func(ctx context.Context) error { return c.Invalidate(ctx, "unread", key) },
		"a prefix": func(ctx context.Context) error { return n.InvalidatePrefix(ctx, Prefix+"acme/") },
	}[name]
}

var deletions = []string{"one key", "two keys", "a prefix"}

// wantSettled checks that no old row has outlasted the loss.
func (n lossyNode) wantSettled(c interface {
	Get(context.Context, string, ...nearcache.ReadOption) (string, error)
}, want string) {
	n.Helper()
	for range 2 * lag / time.Second {
		if row, err := c.Get(n.Context(), key); row != want {
			n.Fatalf("a later read has returned %q, %v; want %q", row, err, want)
		}
		time.Sleep(time.Second)
	}
}

func TestPendingDeletionSendsEachKindOfLoadToThePrimary(t *testing.T) {
	t.Parallel()
	for _, deletion := range deletions {
		for _, read := range []string{"Load", "LoadMany", "GetFunc", "GetManyFunc"} {
			run(t, deletion+", "+read, func(f *fleet) {
				n, c := f.lossyNode(), f.config()
				c.LoadMany = f.loadMany
				items := NewCache(f, n.Client, c)
				n.writeAt(isLease, n.deletion(deletion, items))
				f.wantRead(reads[read], items, "new")
				f.wantQueries(1, 0)
				n.wantSettled(items, "new")
			})
		}
	}
}

// The first read began before the write, so it may get the old row. A read that begins during its load must not.
func TestPendingDeletionOfATaggedItemHidesNoWrite(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"Invalidate", "InvalidateTag", "InvalidateAll"} {
		run(t, name, func(f *fleet) {
			n, c := f.lossyNode(), f.config()
			loading := make(chan struct{}, 1)
			c.Load = func(ctx context.Context, loaded string) (string, error) {
				if loaded == key && len(loading) == 0 {
					loading <- struct{}{}
					defer time.Sleep(100 * ms)
				}
				return f.load(ctx, loaded)
			}
			items := NewTagged(f, n.Client, c)
			WantTagged(f, items, otherKey, "old") // makes the generations
			time.Sleep(2 * lag)
			n.writeAt(isLease, func(ctx context.Context) error { return taggedWrites[name](ctx, items) })
			first := make(chan error)
			go func() {
				_, err := items.Get(f.Context(), key)
				first <- err
			}()
			Receive(f, "the first load", loading)
			n.wantSettled(items, "new")
			Check(f, <-first)
		})
	}
}

// A refresh always reads the replica, so it must not run.
func TestPendingDeletionStopsARefresh(t *testing.T) {
	t.Parallel()
	for _, deletion := range deletions {
		run(t, deletion, func(f *fleet) {
			n, c := f.lossyNode(), f.config()
			c.TTL, c.RefreshAhead, c.DetachedRefresh = 6*lag, 0.9, true
			items := NewCache(f, n.Client, c)
			Warm(f, items, key, "old")
			time.Sleep(c.TTL / 5)
			f.wantQueries(0, 1)
			var locked atomic.Bool
			n.writeAt(func(r Request) bool {
				if r.Is("SET") && strings.Contains(r.Args[1], "\x00refresh") {
					locked.Store(true)
				}
				return locked.Load() && r.Is("GET", Prefix+key)
			}, n.deletion(deletion, items))
			Want(f, items, key, "old")
			time.Sleep(time.Second)
			f.wantQueries(0, 0)
			n.wantSettled(items, "new")
		})
	}
}

func TestPendingDeletionMakesAnUpdateWaitForTheReplica(t *testing.T) {
	t.Parallel()
	for _, deletion := range deletions {
		run(t, deletion, func(f *fleet) {
			n := f.lossyNode()
			items := NewCache(f, n.Client, f.unaskedWriteThrough(0))
			n.writeAt(isLease, n.deletion(deletion, items))
			if row, err := items.Update(f.Context(), key, exclaim); row != "new!" {
				f.Errorf("Update has returned %q, %v", row, err)
			}
			n.wantSettled(items, "new!")
		})
	}
}
