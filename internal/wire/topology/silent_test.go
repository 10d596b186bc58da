package topology_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/internal/wire/topology"
	"github.com/go-nearcache/nearcache/tracking"
)

// The addresses of deleted pods are silent. One timeout for each would delay the return to the configured address by minutes.
func TestSilentNodesDelayDiscoveryLogarithmically(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		var dials atomic.Int32
		option := rueidis.ClientOption{InitAddress: []string{"service:6379"}, Dialer: net.Dialer{Timeout: time.Second}}
		option.DialCtxFn = func(ctx context.Context, _ string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
			dials.Add(1)
			<-ctx.Done()
			return nil, ctx.Err()
		}
		known := make([]tracking.Node, 60)
		for i := range known {
			known[i] = tracking.Node{ID: fmt.Sprint(i), Address: fmt.Sprintf("pod-%d:6379", i)}
		}
		began := time.Now()
		_, err := topology.NewCluster(topology.Options{Redis: option, Timeout: time.Second}).Discover(t.Context(), known)
		if took := time.Since(began); err == nil || took != 6*time.Second || dials.Load() != 61 {
			t.Errorf("%d dials took %v, want 61 and 6s: %.100v", dials.Load(), took, err)
		}
	})
}

func TestSilentSentinelIsNamedWhileItsQueryRuns(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		option := rueidis.ClientOption{InitAddress: []string{"silent:26379"}, Sentinel: rueidis.SentinelOption{MasterSet: "main"}}
		option.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
			time.Sleep(time.Minute)
			return nil, context.DeadlineExceeded
		}
		source := topology.NewSentinel(topology.Options{Redis: option, Timeout: time.Second})
		defer source.Close()
		for round := range 2 {
			if _, err := source.Discover(t.Context(), nil); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("round %d: %v, want a timeout", round, err)
			}
		}
	})
}
