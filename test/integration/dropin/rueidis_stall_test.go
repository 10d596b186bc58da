package dropin_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// Redis stands still for much longer than the timeouts of the tracking connection, but not for ConnWriteTimeout.
func TestRueidisCallsOutlastAStall(t *testing.T) {
	t.Parallel()
	const stall = 30 * time.Second
	for name, disabled := range map[string][]string{"with run IDs": nil, "without": {"INFO"}} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			server.Server.Disable(disabled...)
			options := OptionsFor(server)
			OneConnection(&options)
			options.Redis.ConnWriteTimeout, options.RemoteTimeout = 2*stall, nearcache.DefaultRemoteTimeout
			node, client := newRueidis(t, options)
			write := func(c rueidis.CommandClient) error {
				return c.Do(t.Context(), c.B().Set().Key("visits").Value("1").Build()).Error()
			}
			dedicated, release := client.Dedicate()
			defer release()
			Check(t, write(client))
			Check(t, write(dedicated))

			Check(t, server.Pause())
			written := make(chan error, 3)
			for range cap(written) {
				go func() { written <- write(client) }()
				time.Sleep(stall / time.Duration(cap(written)))
			}
			Check(t, server.Resume())
			for range cap(written) {
				Check(t, <-written)
			}
			time.Sleep(stall)
			Fence(t, node)
			Check(t, write(dedicated))
		})
	}
}

// Twice as many reads as rueidis's queue holds meet a silent server, well before rueidis gives up the connection.
func TestCachedReadsKeepTheirDeadlineOnASilentServer(t *testing.T) {
	const reads, timeout = 2000, 200 * time.Millisecond
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		options := OptionsFor(server)
		OneConnection(&options)
		_, client := newRueidis(t, options)
		read := func(ctx context.Context, key string) error {
			return client.DoCache(ctx, client.B().Get().Key(Prefix+key).Cache(), time.Hour).NonRedisError()
		}
		Check(t, read(t.Context(), "first"))

		Check(t, server.Pause())
		var late atomic.Int32
		var running sync.WaitGroup
		for i := range reads {
			running.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				began := time.Now()
				if err := read(ctx, strconv.Itoa(i)); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) > timeout {
					late.Add(1)
				}
			})
			time.Sleep(250 * time.Microsecond)
		}
		time.Sleep(time.Second)
		Check(t, server.Resume())
		running.Wait()
		if n := late.Load(); n > 0 {
			t.Errorf("%d of %d reads have not ended with their deadline", n, reads)
		}
		Check(t, read(t.Context(), "last"))
	})
}
