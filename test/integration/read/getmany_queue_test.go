package read_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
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

// Who reads one item waits for its load, and not for those that a GetMany has before it.
func TestAReaderDoesNotQueueBehindAGetMany(t *testing.T) {
	t.Parallel()
	t.Run("slow loads", func(t *testing.T) {
		t.Parallel()
		var running atomic.Int64
		release := make(chan struct{})
		cache := StringCache(t, Open(t, OptionsFor(redistest.Start(t, redistest.Config{}))), func(_ context.Context, key string) (string, error) {
			if key != "last" {
				running.Add(1)
				<-release
			}
			return "v", nil
		})
		many := make(chan error, 1)
		go func() {
			_, err := cache.GetMany(t.Context(), append(Numbered("k", 40), "last"))
			many <- err
		}()
		Eventually(t, "the loaders run", func() bool { return running.Load() > 0 })
		if a := Receive(t, "the reader of one item ends", Reading(t.Context(), cache, "last")); a.Value != "v" || a.Err != nil {
			t.Errorf("%+v", a)
		}
		close(release)
		Check(t, Receive(t, "GetMany ends", many))
	})
	t.Run("leases of the dead", func(t *testing.T) {
		t.Parallel()
		server := redistest.Start(t, redistest.Config{})
		cache := StringCache(t, Open(t, OptionsFor(server)), func(context.Context, string) (string, error) { return "v", nil })
		dead := Numbered("dead", 20)
		del := []string{"DEL"}
		for i, key := range dead {
			server.Do(t, "SET", Prefix+key, fmt.Sprint("\x00nearcache\x00lease\x00", i), "PX", "600000")
			del = append(del, Prefix+key)
		}
		many := make(chan error, 1)
		go func() {
			_, err := cache.GetMany(t.Context(), append(slices.Clone(dead), "free"))
			many <- err
		}()
		Eventually(t, "the free item is loaded", func() bool {
			value, _ := Stored(t, server, Prefix+"free")
			return value == "v"
		})
		Want(t, cache, "free", "v")
		server.Do(t, del...)
		Check(t, Receive(t, "GetMany ends", many))
	})
	t.Run("loads that read their parent", func(t *testing.T) {
		t.Parallel()
		var cache *nearcache.Cache[string]
		cache = NewCache(t, Open(t, OptionsFor(redistest.Start(t, redistest.Config{}))), nearcache.Config[string]{Codec: nearcache.String(), LoadTimeout: Patience,
			Load: func(ctx context.Context, key string) (string, error) {
				if key == "parent" {
					return "v", nil
				}
				return cache.Get(ctx, "parent")
			}})
		items, err := cache.GetMany(t.Context(), append(Numbered("child", 40), "parent"))
		if err != nil || len(items) != 41 {
			t.Errorf("%d items, %v", len(items), err)
		}
	})
}

// All items of a GetMany have the same SoftTimeout, and not one after the other.
func TestGetManyHasOneSoftTimeout(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const soft, n = 200 * time.Millisecond, 30
		server := StartRedis(t)
		client := Open(t, OptionsFor(server))
		var hangs atomic.Bool
		release := make(chan struct{})
		cache := NewCache(t, client, nearcache.Config[string]{
			Codec: nearcache.String(), LoadTimeout: Patience, FailSafe: nearcache.FailSafe{MaxAge: time.Hour, SoftTimeout: soft},
			Load: func(context.Context, string) (string, error) {
				if hangs.Load() {
					<-release
				}
				return "v", nil
			},
		})
		defer close(release)
		keys := Numbered("k", n)
		_, err := cache.GetMany(t.Context(), keys)
		Check(t, err)
		hangs.Store(true)
		for _, key := range keys {
			server.Do(t, "DEL", Prefix+key)
		}
		Fence(t, client)
		began := time.Now()
		items, err := cache.GetMany(t.Context(), keys)
		if took := time.Since(began); len(items) != n || err != nil || took < soft || took > soft+soft/10 {
			t.Errorf("%d items and %v after %v", len(items), err, took)
		}
	})
}

// LoadMany is asked for each key once, however often the caller names it.
func TestKeysGivenTwiceAreLoadedOnce(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var asked []string
	cache := NewCache(t, Open(t, OptionsFor(redistest.Start(t, redistest.Config{}))), nearcache.Config[string]{Codec: nearcache.String(),
		LoadMany: func(_ context.Context, keys []string) (map[string]string, error) {
			mu.Lock()
			defer mu.Unlock()
			items := make(map[string]string)
			for _, key := range keys {
				asked = append(asked, key)
				items[key] = "v"
			}
			return items, nil
		}})
	for name, options := range map[string][]nearcache.ReadOption{"NoStore": {nearcache.NoStore}, "BypassRedis": {nearcache.BypassRedis}, "": nil} {
		asked = nil
		a, b := "a"+name, "b"+name
		items, err := cache.GetMany(t.Context(), []string{a, a, b, a}, options...)
		Check(t, err)
		if slices.Sort(asked); !slices.Equal(asked, []string{a, b}) || len(items) != 2 {
			t.Errorf("%q: %q were loaded, and are %q", name, asked, items)
		}
	}
}

// Data connections that hang cost a GetMany two waits, and not one for each portion.
func TestGetManyGivesUpASilentServer(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		proxy := StartProxy(t, server)
		options := OptionsFor(proxy)
		options.RemoteTimeout = 100 * time.Millisecond
		cache := NewCache(t, Open(t, options), nearcache.Config[string]{Codec: nearcache.String(), LoadMany: func(_ context.Context, keys []string) (map[string]string, error) {
			items := make(map[string]string)
			for _, key := range keys {
				items[key] = "v"
			}
			return items, nil
		}})
		proxy.Hold(DataReplies)
		defer proxy.Release(DataReplies)
		items, err := cache.GetMany(t.Context(), Numbered("k", 2000))
		if len(items) != 2000 || err != nil {
			t.Errorf("%d items, %v", len(items), err)
		}
		if n := proxy.Count("MGET"); n > 3 {
			t.Errorf("%d portions were sent, each of which was waited for", n)
		}
	})
}

// narrow is a connection that moves so many bytes a second.
type narrow struct {
	net.Conn
	bytesPerSecond int
}

func (c narrow) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 16<<10)])
	time.Sleep(time.Duration(n) * time.Second / time.Duration(c.bytesPerSecond))
	return n, err
}

// A GetMany may take longer than RemoteTimeout, which is the time of one portion.
func TestGetManyOverANarrowNetwork(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		options := OptionsFor(server)
		options.RemoteTimeout = 500 * time.Millisecond
		dial := options.Redis.DialCtxFn
		options.Redis.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, config *tls.Config) (net.Conn, error) {
			conn, err := dial(ctx, address, dialer, config)
			return narrow{conn, 1 << 20}, err
		}
		cache := StringCache(t, Open(t, options), nil)
		keys := Numbered("k", 1000)
		mset := []string{"MSET"}
		for _, key := range keys {
			mset = append(mset, Prefix+key, strings.Repeat("v", 1000))
		}
		server.Do(t, mset...)
		began := time.Now()
		items, err := cache.GetMany(t.Context(), keys)
		if len(items) != len(keys) || err != nil {
			t.Errorf("%d items of %d, %.200v", len(items), len(keys), err)
		}
		if took := time.Since(began); took < options.RemoteTimeout {
			t.Errorf("it took %v, which shows nothing", took)
		}
	})
}

// A key that is a list when its value is asked for, and a string when its type is, holds a value; and one that is gone by then does not.
func TestAKeyThatChangesItsTypeWhileItIsRead(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	proxy := StartProxy(t, server)
	cache := StringCache(t, Open(t, OptionsFor(proxy)), nil)
	for name, read := range map[string]func(key string) (string, error){
		"Get": func(key string) (string, error) { return cache.Get(t.Context(), key) },
		"GetMany": func(key string) (string, error) {
			items, err := cache.GetMany(t.Context(), []string{key})
			if value, ok := items[key]; ok || err != nil {
				return value, err
			}
			return "", nearcache.ErrNotFound
		},
	} {
		for _, becomes := range []string{"a string", "nothing"} {
			key := name + becomes
			server.Do(t, "LPUSH", Prefix+key, "v")
			proxy.SetIntercept(func(args []string) ([]string, bool) {
				if args[0] == "TYPE" {
					server.Do(t, "DEL", Prefix+key)
					if becomes == "a string" {
						server.Do(t, "SET", Prefix+key, "v")
					}
				}
				return args, true
			})
			value, err := read(key)
			if becomes == "a string" && (value != "v" || err != nil) || becomes == "nothing" && !errors.Is(err, nearcache.ErrNotFound) {
				t.Errorf("%s of a list that becomes %s: %q, %v", name, becomes, value, err)
			}
		}
	}
}

// What has many keys is sent in portions, so that the server has time for others.
func TestManyKeysAreSentInPortions(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	proxy := StartProxy(t, server)
	client, wrapping := Wrapped(t, OptionsFor(proxy))
	cache := StringCache(t, client, nil)
	const n = 2500
	keys := Numbered("k", n)
	full, mset := make([]string, n), []string{"MSET"}
	for i, key := range keys {
		full[i] = Prefix + key
		mset = append(mset, full[i], key)
	}
	server.Do(t, mset...)
	if got := Texts(t, wrapping.DoCache(Bounded(t), wrapping.B().Mget().Key(full...).Cache(), time.Hour)); !slices.Equal(got, keys) {
		t.Errorf("MGET: %d values of %d, or others", len(got), n)
	}
	Check(t, cache.DeleteMany(t.Context(), keys))
	if left, err := server.Command(t.Context(), append([]string{"EXISTS"}, full...)...).AsInt64(); left != 0 || err != nil {
		t.Errorf("%d keys are left, %v", left, err)
	}
	for _, r := range proxy.Requests(func(r Request) bool { return r.Is("DEL") }) {
		if len(r.Args) > 1001 {
			t.Errorf("DEL of %d keys", len(r.Args)-1)
		}
	}
	if dels, mgets := proxy.Count("DEL"), proxy.Count("MGET"); dels == 0 || mgets != 1 { // the user's own MGET stays atomic
		t.Errorf("%d DEL and %d MGET were sent", dels, mgets)
	}
}

// A reader who leaves does not start the loads of all that he has asked for.
func TestGetManyThatIsLeft(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const atOnce = 16 // loaders for each GetMany
		server := StartRedis(t)
		client := Open(t, OptionsFor(server))
		var running atomic.Int64
		end := make(chan struct{})
		cache := StringCache(t, client, func(_ context.Context, key string) (string, error) {
			if key == "other" {
				return "v", nil
			}
			running.Add(1)
			defer running.Add(-1)
			<-end
			return "v", nil
		})
		t.Cleanup(sync.OnceFunc(func() { close(end) })) // before the client is closed
		keys := make([]string, 500)
		for i := range keys {
			keys[i] = fmt.Sprint(i)
		}
		for readers := range int64(3) {
			ctx, leave := context.WithCancel(t.Context())
			left := make(chan error, 1)
			go func() {
				_, err := cache.GetMany(ctx, keys)
				left <- err
			}()
			Eventually(t, "his loads run", func() bool { return running.Load() == (readers+1)*atOnce })
			leave()
			if err := Receive(t, "he leaves", left); !errors.Is(err, context.Canceled) {
				t.Error(err)
			}
			Want(t, cache, "other", "v")
			time.Sleep(time.Second)
			if got := running.Load(); got > (readers+1)*atOnce {
				t.Fatalf("%d loads run for %d readers", got, readers+1)
			}
		}
	})
}
