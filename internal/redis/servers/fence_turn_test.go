package servers

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

func TestTurnsOfABusyTopic(t *testing.T) {
	for name, test := range map[string]struct {
		node          tracking.Node
		timeout, want time.Duration
	}{
		"one server":       {tracking.Node{}, time.Second, 15 * time.Millisecond},
		"a cluster":        {tracking.Node{ID: "a"}, time.Second, 50 * time.Millisecond},
		"a short deadline": {tracking.Node{ID: "a"}, 20 * time.Millisecond, 5 * time.Millisecond},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			local, err := localcache.New(localcache.Options{})
			if err != nil {
				t.Fatal(err)
			}
			defer local.Close()
			s := &Server{Node: test.node, Shard: local.NewShard()}
			s.Shard.Renew(localcache.Now())
			for range 2 * savedTurns {
				s.AwaitTurn(t.Context())
			}
			ctx, cancel := context.WithTimeout(t.Context(), test.timeout)
			defer cancel()
			began := time.Now()
			s.AwaitTurn(ctx)
			if waited := time.Since(began); waited != test.want {
				t.Errorf("%s: the handler waited for %v", name, waited)
			}
		})
	}
}
