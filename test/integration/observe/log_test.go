package observe_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// What reads and writes do is not logged, however they go; what changes the state of the client is, once for each change; and what could
// repeat itself endlessly does not. No line holds a key, a value or a prefix.
func TestLogTellsOfChangesOfStateAlone(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		book := new(Logbook)
		n := StartNetwork(t, func(o *nearcache.Options) { o.Logger = book.Logger() })
		const secret = "hunter2"
		secrets := []string{secret, Prefix}
		failing := NewCache(t, n.Client, nearcache.Config[int]{
			Name: "numbers", Prefix: Prefix + "n:",
			Load: func(context.Context, string) (int, error) { return 0, nearcache.ErrNotFound },
		})

		const reads = 50
		for range reads {
			n.Server.Do(t, "SET", Prefix+secret, secret)
			_, _ = n.Cache.Get(t.Context(), secret)
			Check(t, n.Cache.Set(t.Context(), secret, secret))
			_, _ = n.Cache.Get(t.Context(), "k", nearcache.Fresh())
		}
		n.Server.Do(t, "FLUSHALL")
		Fence(t, n.Client)
		// The second line is that the prefixes of the two caches lie in each other.
		if got := book.Messages(t, secrets...); len(got) != 2 || got["tracking: connection is live"] != 1 {
			t.Errorf("reads and writes are logged: %v", got)
		}

		// Whoever writes what does not decode can do so a thousand times a second.
		began := time.Now()
		for range reads {
			n.Server.Do(t, "SET", Prefix+"n:"+secret, secret)
			_, _ = failing.Get(t.Context(), secret)
		}
		took := time.Since(began)
		const undecodable = "nearcache: a value in Redis does not decode"
		if got := book.Messages(t, secrets...)[undecodable]; got < 1 || float64(got) > took.Seconds()+1 {
			t.Errorf("%d values in %v that do not decode have left %d lines", reads, took, got)
		}
		if counted := n.Client.Stats().Caches["numbers"].Undecodable; counted < reads { // a read may meet its value twice
			t.Errorf("%d values that do not decode are counted as %d", reads, counted)
		}

		// A link that cannot be made is tried again and again, and told of once for each reason.
		n.Proxy.RefuseLinks(true)
		AwaitDown(t, n.Client)
		for range reads {
			_, _ = n.Cache.Get(t.Context(), secret)
		}
		n.Proxy.RefuseLinks(false)
		var got map[string]int
		Eventually(t, "the new link is told of", func() bool {
			got = book.Messages(t, secrets...)
			return got["tracking: connection is live"] == 2
		})
		if got["tracking: connection is lost; will try again"] != 1 || got["tracking: no connection; will try again"] > 2 {
			t.Errorf("one loss of the link: %v", got)
		}

		CloseNode(t, n.Client)
		if got := book.Messages(t, secrets...); got["tracking: connection is closed"] != 1 {
			t.Errorf("the end: %v", got)
		}
	})
}

// The text of a network error has the local port, so it differs with every attempt.
func TestLogOfALongOutageIsShort(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		book, options := new(Logbook), OptionsFor(StartRedis(t))
		var port atomic.Int64 // 0 while Redis is reachable
		var dialed sync.Map
		dial := options.Redis.DialCtxFn
		options.Redis.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, secure *tls.Config) (net.Conn, error) {
			if port.Load() != 0 {
				return nil, fmt.Errorf("read tcp 10.0.0.1:%d: connection reset by peer", port.Add(1))
			}
			c, err := dial(ctx, address, dialer, secure)
			if err == nil {
				dialed.Store(c, nil)
			}
			return c, err
		}
		options.Logger = book.Logger()
		client := Open(t, options)
		port.Store(40000)
		for c := range dialed.Range {
			_ = c.(net.Conn).Close()
		}
		time.Sleep(5 * time.Minute)
		if got := book.Messages(t)["tracking: no connection; will try again"]; got < 1 || got > 10 {
			t.Errorf("five minutes of one outage have left %d lines", got)
		}
		port.Store(0)
		AwaitReady(t, client)
	})
}

// The log must not end with the news that Redis no longer refuses, while it does.
func TestLogRepeatsALastingRefusal(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		book, server := new(Logbook), StartMemory(t)
		options := OptionsFor(server)
		options.Logger = book.Logger()
		client := Open(t, options)
		cache := StringCache(t, client, Always("v"))
		for i, full := range []bool{true, false, true} {
			server.Server.SetFull(full)
			Want(t, cache, strconv.Itoa(i), "v")
			Eventually(t, "the node knows the state of Redis", func() bool { return len(client.Health().Refusals) > 0 == full })
		}
		lines := func() (sum int) {
			for message, n := range book.Messages(t) {
				if strings.HasPrefix(message, "nearcache: Redis refuses writes") {
					sum += n
				}
			}
			return sum
		}
		before := lines()
		time.Sleep(11 * time.Minute)
		if after := lines(); before != 1 || after != 2 {
			t.Errorf("%d lines at first and %d after eleven minutes, want 1 and 2", before, after)
		}
	})
}

func TestLogOfAFailingOnInvalidations(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		book, server := new(Logbook), StartRedis(t)
		options := OptionsFor(server)
		options.Logger = book.Logger()
		options.Redis.OnInvalidations = func([]rueidis.RedisMessage) { panic("cannot handle hunter2") }
		client, _ := Wrapped(t, options)
		for range 50 {
			server.Do(t, "SET", Prefix+"k", "v")
			Fence(t, client)
		}
		if got := book.Messages(t, "hunter2")["nearcache: Redis.OnInvalidations failed"]; got != 1 {
			t.Errorf("50 panics within a second have left %d lines", got)
		}
	})
}

// The permission +touch is optional, so its lack is no warning.
func TestDeniedTouchIsNoWarning(t *testing.T) {
	t.Parallel()
	server := StartRedis(t)
	server.Do(t, "CONFIG", "SET", "maxmemory", "1gb")
	server.Do(t, "CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
	server.Do(t, "ACL", "SETUSER", "default", "-touch")
	var logs Logs
	options := OptionsFor(server)
	options.Logger = logs.Logger()
	cache := StringCache(t, Open(t, options), Always("v"))
	Eventually(t, "TOUCH has failed", func() bool {
		Want(t, cache, "k", "v")
		return strings.Contains(logs.String(), "TOUCH failed")
	})
	if !strings.Contains(logs.String(), `level=INFO msg="nearcache: TOUCH failed`) {
		t.Errorf("the log is:\n%s", &logs)
	}
}
