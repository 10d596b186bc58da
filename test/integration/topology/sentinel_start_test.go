package topology_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// rueidis dials the primary once for each sentinel, so its start outlasts a stall of more than one dial timeout.
func TestNewRueidisWithSentinelWaitsForAStalledPrimary(t *testing.T) {
	t.Parallel()
	s := redistest.StartSentinel(t, redistest.SentinelConfig{})
	for name, c := range map[string]struct {
		dialTimeout time.Duration
		want        error
	}{
		"the stall ends after one timeout": {rueidis.DefaultDialTimeout, nil},
		"the stall never ends":             {100 * time.Millisecond, nearcache.ErrUnavailable},
	} {
		var recovered atomic.Bool
		options := sentinelOptions(s)
		options.Redis.InitAddress = s.Addresses()[:1] // the client discovers the others
		options.Redis.Dialer.Timeout = c.dialTimeout
		options.Redis.DialCtxFn = func(ctx context.Context, to string, d *net.Dialer, _ *tls.Config) (net.Conn, error) {
			if recovered.Load() || slices.Contains(s.Addresses(), to) {
				return d.DialContext(ctx, "tcp", to)
			}
			<-ctx.Done()
			recovered.Store(c.want == nil)
			return nil, ctx.Err()
		}
		client, err := nearcache.NewRueidisWithOptions(options)
		if !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
		if err == nil {
			client.Close()
		}
	}
}
