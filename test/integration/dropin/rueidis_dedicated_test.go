package dropin_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestDedicatedReturnsWhileThePrimaryHangs(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T) (nearcache.Options, []*redistest.Server){
		"cluster": func(t *testing.T) (nearcache.Options, []*redistest.Server) {
			nodes := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1}).Nodes()
			return OptionsFor(nodes[0]), nodes
		},
		"Sentinel": func(t *testing.T) (nearcache.Options, []*redistest.Server) {
			sentinel := redistest.StartSentinel(t, redistest.SentinelConfig{})
			options := OptionsFor(sentinel.Sentinels[0])
			options.Redis.Sentinel.MasterSet = redistest.SentinelMaster
			return options, sentinel.Servers
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			options, servers := start(t)
			options.Redis.Dialer.KeepAlive = time.Hour // otherwise an unanswered PING ends the wait
			_, client := newRueidis(t, options)
			dedicated, release := client.Dedicate()
			Check(t, dedicated.Do(Bounded(t), client.B().Watch().Key(retriedKey).Build()).Error())
			for _, server := range servers {
				Check(t, server.Pause())
				defer func() { Check(t, server.Resume()) }()
			}
			ended := make(chan error, 1)
			go func() {
				ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
				defer cancel()
				err := dedicated.Do(ctx, plainSet(client)).Error()
				release()
				ended <- err
			}()
			if err := Receive(t, "the release", ended); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got %v, want a timeout", err)
			}
		})
	}
}
