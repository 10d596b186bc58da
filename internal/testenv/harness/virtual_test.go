package harness

import (
	"context"
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
)

func TestMain(m *testing.M) { Main(m) }

// A node closes with an idle connection in rueidis's pool, while other connections return to that pool. If the last
// reply on the idle connection takes virtual time, this test hangs: see CloseNode.
func TestCleanupClosesANodeWithLatency(t *testing.T) {
	const roundTrip = 200 * time.Millisecond
	for name, delay := range map[string]func(*memory.Route){
		"both directions": func(route *memory.Route) { route.SetLatency(roundTrip / 2) },
		"only replies":    func(route *memory.Route) { route.DelayReplies(roundTrip) },
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			route, options := server.Server.NewRoute(), OptionsFor(server)
			options.Redis.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
				return route.Dial()
			}
			_, client := Wrapped(t, options)
			_, releaseIdle := client.Dedicate()
			for i := range time.Duration(8) {
				busy, _ := client.Dedicate()
				time.AfterFunc(i*roundTrip/2+time.Millisecond, busy.Close)
			}
			releaseIdle()
			delay(route)
		})
	}
}
