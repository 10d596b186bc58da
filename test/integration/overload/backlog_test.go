package overload_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A narrowConn carries 2 MB/s in each direction.
type narrowConn struct{ net.Conn }

const timePerByte = time.Second / 2_000_000

func (c narrowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	time.Sleep(time.Duration(n) * timePerByte)
	return n, err
}

func (c narrowConn) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(len(b)) * timePerByte)
	return c.Conn.Write(b)
}

func behindNarrowLink(t *testing.T, server *Memory) *nearcache.Cache[string] {
	options := OptionsFor(server)
	OneConnection(&options)
	dial := options.Redis.DialCtxFn
	options.Redis.DialCtxFn = func(ctx context.Context, to string, d *net.Dialer, c *tls.Config) (net.Conn, error) {
		conn, err := dial(ctx, to, d, c)
		return narrowConn{conn}, err
	}
	return NewCache(t, Open(t, options), nearcache.Config[string]{Codec: nearcache.String()})
}

// failuresAt makes calls at a steady rate, each with a deadline of a second. It returns when the last one has begun.
func failuresAt(t *testing.T, perSecond, seconds int, call func(context.Context, string) error) (await func() int64) {
	var failures atomic.Int64
	var running sync.WaitGroup
	for i := range perSecond * seconds {
		running.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if call(ctx, strconv.Itoa(i)) != nil {
				failures.Add(1)
			}
		})
		time.Sleep(time.Second / time.Duration(perSecond))
	}
	return func() int64 {
		running.Wait()
		return failures.Load()
	}
}

// The usual traffic takes 40 % of the link, and the spike four times the link.
func TestOverloadEndsWithItsCause(t *testing.T) {
	login := strings.Repeat("x", 20_000)
	for _, name := range []string{"Get", "Set"} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			logins := behindNarrowLink(t, server)
			call := func(ctx context.Context, key string) error { return logins.Set(ctx, key, login) }
			if name == "Get" {
				for _, key := range Numbered("", 2000) {
					server.Do(t, "SET", Prefix+key, login)
				}
				call = func(ctx context.Context, key string) error { return errorOf(logins.Get(ctx, key, nearcache.BypassL1)) }
			}
			spike := failuresAt(t, 400, 5, call)
			recovery := failuresAt(t, 40, 8, call)
			if failures := failuresAt(t, 40, 2, call)(); failures > 0 {
				t.Errorf("%d calls fail 8 s after the spike", failures)
			}
			if spike() == 0 {
				t.Error("the spike was no overload")
			}
			recovery()
		})
	}
}

// The link idles for a round trip in each round, so the rounds alone could never carry this node's traffic.
func TestPacingEndsOnABusyDistantNode(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, login := StartMemory(t), strings.Repeat("x", 10_000)
		logins := behindNarrowLink(t, server)
		server.SetLatency(200 * ms)
		set := func(ctx context.Context, key string) error { return logins.Set(ctx, key, login) }
		burst := failuresAt(t, 700, 1, set)
		recovery := failuresAt(t, 140, 20, set)
		if failures := failuresAt(t, 140, 2, set)(); failures > 0 {
			t.Errorf("%d calls fail 20 s after the burst", failures)
		}
		if burst() == 0 {
			t.Error("the burst was no overload")
		}
		recovery()
	})
}

// stallData makes a node hold its Sets back, until the data connections thaw.
func stallData(t *testing.T, server *Memory, cache *nearcache.Cache[string]) {
	server.Freeze(memory.Data)
	_ = cache.Set(t.Context(), "slow", "new")
	time.Sleep(nearcache.DefaultRemoteTimeout + ms)
}

func TestSetThatIsNeverSentLeavesNoOldValue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		cache := StringCache(t, Open(t, OptionsFor(server)), Always("new"))
		Check(t, cache.Set(t.Context(), "k", "old"))
		stallData(t, server, cache)

		cause := errors.New("the request is over")
		ctx, cancel := context.WithTimeoutCause(t.Context(), 100*ms, cause)
		defer cancel()
		err := cache.Set(ctx, "k", "new")
		if Mentions(t, err, "was not sent"); !errors.Is(err, cause) {
			t.Errorf("%v lacks the cause", err)
		}
		server.Freeze(memory.None)
		time.Sleep(5 * time.Second)
		if value, held := Stored(t, server, Prefix+"k"); held {
			t.Errorf("Redis still holds %s", value)
		}
	})
}

func TestSetOfACacheWithOnlyGetFuncIsNotHeldBack(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		carts := StringCache(t, Open(t, OptionsFor(server)), nil)
		Check(t, errorOf(carts.GetFunc(t.Context(), "k", Always("empty"))))
		stallData(t, server, carts)

		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(10*ms, cancel)
		_ = carts.Set(ctx, "k", "a book")
		server.Freeze(memory.None)
		time.Sleep(5 * time.Second)
		Want(t, carts, "k", "a book")
	})
}
