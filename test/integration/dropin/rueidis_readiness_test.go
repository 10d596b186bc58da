package dropin_test

import (
	"testing"
	"time"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestRueidisReadinessAfterAStartWithoutRedis(t *testing.T) {
	for name, tracks := range map[string]bool{"with tracking": true, "without tracking": false} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			server.Kill()
			options := OptionsFor(server)
			options.StartWithoutRedis = true
			node, client := Wrapped(t, options)
			read := func() error {
				return client.DoCache(t.Context(), client.B().Get().Key(Prefix+"k").Cache(), time.Minute).NonRedisError()
			}
			if !node.Health().Serving {
				t.Error("the node is not serving before any read")
			}
			if err := read(); err == nil || node.Health().Serving {
				t.Errorf("in the outage, a read returns %v, and Serving is %t", err, node.Health().Serving)
			}

			if !tracks {
				server.Server.Disable("CLIENT")
			}
			Check(t, server.Restart(t.Context()))
			time.Sleep(3 * time.Second)
			serving := node.Health().Serving
			if err := read(); serving != tracks || (err == nil) != tracks {
				t.Errorf("after the outage, a read returns %v, and Serving is %t", err, serving)
			}
		})
	}
}
