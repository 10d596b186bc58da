package outage_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// The push of Open's first probe is lost, and the link is replaced before the probe's write is answered.
func TestAProbeThatIsLostWithItsLinkIsRepeated(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		server.DropPushes(true)
		var probes atomic.Int32
		server.Observe(func(command []string) {
			if command[0] != "EVAL" || !strings.Contains(command[3], "nearcache:probe:") {
				return
			}
			if probes.Add(1) > 1 {
				server.DropPushes(false)
				return
			}
			server.Cut(memory.Links)
			time.Sleep(500 * time.Millisecond)
		})
		client, err := nearcache.Open(t.Context(), OptionsFor(server))
		Check(t, err)
		defer CloseNode(t, client)
		if link := client.Stats().Link; link.Reconnects != 1 || !link.Live {
			t.Errorf("got %+v, want a live link after one reconnect", link)
		}
	})
}
