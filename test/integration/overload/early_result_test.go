package overload_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A reader near its deadline takes a loaded value whose store is slow. An overlapping fetch has put an older value into
// L1, and the pushes are late. The next read must not get that older value.
func TestReadAfterAnEarlyResultDoesNotGoBack(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		proxy := StartProxy(t, server)
		options := OptionsFor(server)
		options.Redis.InitAddress = []string{proxy.Addr()}
		options.RemoteTimeout, options.MaxStaleness = time.Second, 5*time.Second
		loading, row := make(chan struct{}), make(chan string, 1)
		cache := StringCache(t, Open(t, options), func(context.Context, string) (string, error) {
			close(loading)
			return <-row, nil
		})
		writer := StringCache(t, Open(t, OptionsFor(server)), nil)
		proxy.Hold(LinkReplies)
		defer proxy.Release(WholeNetwork...)

		ctx, cancel := context.WithTimeout(t.Context(), hedgingTimeout)
		defer cancel()
		go func() {
			<-loading
			Check(t, writer.Set(ctx, "k", "old"))
			Want(t, cache, "k", "old", nearcache.Fresh())
			Check(t, writer.Set(ctx, "k", "new"))
			proxy.Hold(DataRequests)
			row <- "new"
		}()
		first, err := cache.Get(ctx, "k")
		Check(t, err)
		time.AfterFunc(time.Millisecond, func() { proxy.Release(DataRequests) })
		if second := Get(t, cache, "k"); first != "new" || second != first {
			t.Errorf("the reads returned %q and %q", first, second)
		}
	})
}
