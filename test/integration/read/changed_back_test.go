package read_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A refresh of "v1" reads "v2". A slow refresh outlasts the old value, and so replaces it with a lease first.
func TestRefreshIsDiscardedOnlyAfterAnInvalidationOfItsKey(t *testing.T) {
	events := map[string]string{"changed back": "v1", "nothing": "v2", "flush": "v2", "another key": "v2"}
	for event, want := range events {
		for _, took := range []time.Duration{time.Second, 4 * time.Second} {
			RunVirtual(t, event+"/"+took.String(), func(t *testing.T) {
				server := StartRedis(t)
				client := Open(t, OptionsFor(server))
				var loads atomic.Int64
				cache := NewCache(t, client, nearcache.Config[string]{
					Codec: nearcache.String(), TTL: 10 * time.Second, DetachedRefresh: true, RefreshAhead: 0.5,
					Load: func(ctx context.Context, _ string) (string, error) {
						if loads.Add(1) == 2 {
							return "v2", background.Pause(ctx, took)
						}
						return "v1", nil
					},
				})
				Want(t, cache, "k", "v1")
				time.Sleep(7 * time.Second)
				Want(t, cache, "k", "v1")
				time.Sleep(100 * time.Millisecond)
				switch event {
				case "changed back":
					server.Do(t, "SET", Prefix+"k", "v1", "KEEPTTL")
				case "flush":
					Check(t, client.Flush(t.Context()))
				case "another key":
					server.Do(t, "SET", Prefix+"other", "v1")
				}
				time.Sleep(took)
				Want(t, cache, "k", want)
			})
		}
	}
}
