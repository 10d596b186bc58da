package write_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// The eraser is cut off from Redis, and has no cache with FailSafe when it delivers its deletion.
func TestPendingDeletionKeepsItsTombstone(t *testing.T) {
	t.Parallel()
	type config = nearcache.Config[string]
	const key = Prefix + "k"
	for name, erase := range map[string]func(*testing.T, *nearcache.Client, config) error{
		"Forget": func(t *testing.T, c *nearcache.Client, _ config) error { return c.Forget(t.Context(), key) },
		"Forget of several keys, whose caller has left": func(t *testing.T, c *nearcache.Client, _ config) error {
			return c.Forget(endedContext(t), Prefix+"other", key)
		},
		"Forget between two deletions": func(t *testing.T, c *nearcache.Client, _ config) error {
			return errors.Join(c.Invalidate(t.Context(), key), c.Forget(t.Context(), key), c.Invalidate(t.Context(), key))
		},
		"Forget before InvalidatePrefix": func(t *testing.T, c *nearcache.Client, _ config) error {
			return errors.Join(c.Forget(t.Context(), key), c.InvalidatePrefix(t.Context(), Prefix))
		},
		"Forget after InvalidatePrefix": func(t *testing.T, c *nearcache.Client, _ config) error {
			return errors.Join(c.InvalidatePrefix(t.Context(), Prefix), c.Forget(t.Context(), key))
		},
		"Delete in a cache that is then closed": func(t *testing.T, c *nearcache.Client, failSafe config) error {
			cache := NewCache(t, c, failSafe)
			err := cache.Delete(t.Context(), "k")
			Check(t, cache.Close(t.Context()))
			return err
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			var down atomic.Bool
			failSafe := config{Codec: nearcache.String(), FailSafe: nearcache.FailSafe{MaxAge: time.Hour},
				Load: func(context.Context, string) (string, error) {
					if down.Load() {
						return "", errDatabase
					}
					return "personal data", nil
				}}
			server := StartMemory(t)
			reader := NewCache(t, Open(t, OptionsFor(server)), failSafe)
			Warm(t, reader, "k", "personal data")
			route, options := server.Server.NewRoute(), OptionsFor(server)
			route.SetLatency(time.Millisecond)
			options.Redis.DialCtxFn = route.Option().DialCtxFn
			eraser := Open(t, options)

			route.Refuse(memory.All)
			route.Cut(memory.All)
			if err := erase(t, eraser, failSafe); !errors.Is(err, nearcache.ErrPending) {
				t.Fatalf("the deletion returned %v, want ErrPending", err)
			}
			time.Sleep(5 * time.Second)
			route.Refuse(memory.None)
			time.Sleep(5 * time.Second)
			down.Store(true)
			if value, err := reader.Get(t.Context(), "k"); !errors.Is(err, errDatabase) {
				t.Errorf("FailSafe returned %q, %v", value, err)
			}
		})
	}
}

// The pending deletions of the key and of its prefix both precede the write.
func TestWriteAfterAPendingForgetAndPrefixStays(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client := Open(t, OptionsFor(server))
		cache := StringCache(t, client, nil)
		server.Kill()
		_ = client.InvalidatePrefix(t.Context(), Prefix)
		_ = client.Forget(t.Context(), Prefix+"k")
		time.Sleep(10 * time.Second)
		server.Refuse(memory.None)
		Check(t, cache.Set(t.Context(), "k", "new"))
		time.Sleep(time.Minute)
		wantStored(t, server, "new")
	})
}

// A tombstone that Redis never accepts must not keep the key from being deleted.
func TestPendingForgetDeletesWithoutItsTombstone(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client := Open(t, OptionsFor(server))
		server.Do(t, "SET", Prefix+"k", "old")
		server.Server.Disable("SET")
		if err := client.Forget(t.Context(), Prefix+"k"); err == nil {
			t.Error("Forget has succeeded without a tombstone")
		}
		time.Sleep(time.Minute)
		wantStored(t, server, "")
	})
}

// A watchedConn shows a test what the node sends, before Redis gets it.
type watchedConn struct {
	net.Conn
	see func(data []byte)
}

func (c watchedConn) Write(data []byte) (int, error) {
	c.see(data)
	return c.Conn.Write(data)
}

func watchedOptions(server *Memory, see func(data []byte)) nearcache.Options {
	options := OptionsFor(server)
	options.RemoteTimeout = time.Second
	options.Redis.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
		conn, err := server.Dial()
		if err != nil {
			return nil, err
		}
		return watchedConn{conn, see}, nil
	}
	return options
}

// Redis would finish loading its data between the refused tombstone and the DEL.
func TestPendingForgetWritesItsTombstoneAfterLoading(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		client := Open(t, watchedOptions(server, func(data []byte) {
			if bytes.Contains(data, []byte("DEL")) {
				server.Server.SetLoading(false)
			}
		}))
		server.Server.SetLoading(true)
		if err := client.Forget(t.Context(), Prefix+"k"); !errors.Is(err, nearcache.ErrPending) {
			t.Errorf("Forget returned %v, want ErrPending", err)
		}
		time.Sleep(5 * time.Second)
		server.Server.SetLoading(false)
		time.Sleep(5 * time.Second)
		if _, ok := Stored(t, server, l2.CompanionKey(Prefix+"k", l2.GoneSuffix)); !ok {
			t.Error("Redis has no tombstone")
		}
	})
}
