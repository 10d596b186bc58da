package dropin_test

import (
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
