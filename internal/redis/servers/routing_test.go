package servers

import (
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/coherence"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/tracking"
)

// A failover can add a primary while the client closes. In every order, L1 must not serve that primary.
func TestAClosedPoolStopsAServerThatIsPublishedMeanwhile(t *testing.T) {
	p := unreachablePrimary(t, func() {}).pool
	for name, run := range map[string]func(publish, suspend func()){
		"published first": func(publish, suspend func()) { publish(); suspend() },
		"closed first":    func(publish, suspend func()) { suspend(); publish() },
		"at once": func(publish, suspend func()) {
			var both sync.WaitGroup
			both.Go(publish)
			both.Go(suspend)
			both.Wait()
		},
	} {
		for range 500 {
			p.closed.Store(false)
			p.routing.Store(unownedRouting(p.unowned, false))
			s := p.newServer(tracking.Node{}, func(*Server, *send.Config) {})
			source := replicaSource{follow(t, s)}
			run(func() { p.publish(&routing{only: s, servers: []*Server{s}}) }, p.Suspend)
			wasLive := s.Shard.Live()
			s.Guard.Up(source, time.Now(), coherence.Subscribed)
			if wasLive || s.Shard.Live() {
				t.Fatalf("%s: L1 serves a closed pool: %t, and after a reconnect: %t", name, wasLive, s.Shard.Live())
			}
			s.Shard.Close()
		}
	}
}
