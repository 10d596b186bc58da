package observe_test

import (
	"context"
	"testing"
	"time"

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
