package servers

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/settings"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/telemetry"
	"github.com/go-nearcache/nearcache/tracking"
)

// A node that has lost its replica waits for another one only once, and only if one may take over.
func TestKeeperFallsBackToThePrimary(t *testing.T) {
	const never = time.Hour
	for name, test := range map[string]struct {
		replicas        int
		degrade         bool
		distrust, first time.Duration
	}{
		"the only replica is lost":    {1, false, never, 0},
		"no other replica takes over": {2, false, never, fallbackDelay},
		"a doubt skips the wait":      {2, false, 0, 0},
		"a doubt ends the wait":       {2, false, fallbackDelay / 2, fallbackDelay / 2},
		"Degrade skips the wait":      {2, true, never, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				lost, dials := time.Now(), []time.Duration{}
				s := unreachablePrimary(t, func() { dials = append(dials, time.Since(lost)) })
				s.pool.Degrade = test.degrade
				s.replicas.set(make([]tracking.Node, test.replicas))
				r := &replicaState{primary: s}
				s.Guard.Reserve(replicaSource{r})
				s.Guard.Drop(replicaSource{r}, errDropped)
				defer time.AfterFunc(test.distrust, func() { r.yieldToPrimary(errDropped) }).Stop()
				synctest.Wait()

				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				newKeeper(s).run(ctx)
				if len(dials) == 0 || dials[0] < test.first || dials[0] > test.first+fallbackRetry {
					t.Fatalf("dials after %v, want the first after %v", dials, test.first)
				}
				dials = append(dials, time.Since(lost))
				for i := range dials[1:] {
					if pause := dials[i+1] - dials[i]; pause > s.pool.maxBackoff() {
						t.Errorf("a pause of %v after the attempt at %v", pause, dials[i])
					}
				}
				if len(dials) > 200 {
					t.Errorf("%d attempts without a backoff", len(dials))
				}
			})
		})
	}
}

func unreachablePrimary(t *testing.T, dialed func()) *Server {
	instruments, err := telemetry.New(telemetry.Options{})
	testutil.Check(t, err)
	local, err := localcache.New(localcache.Options{})
	testutil.Check(t, err)
	t.Cleanup(local.Close)
	refuse := func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
		dialed()
		return nil, syscall.ECONNREFUSED
	}
	p := New(Config{
		Redis: rueidis.ClientOption{InitAddress: []string{"primary.test:6379"}, DialCtxFn: refuse, DisableCache: true},
		Local: local, Listener: deaf{}, FollowReplicas: true,
		Settings: settings.Settings{
			RemoteTimeout: 100 * time.Millisecond, Telemetry: instruments, Logger: slog.New(slog.DiscardHandler),
		},
	})
	s := p.newPrimary(tracking.Node{Address: p.Redis.InitAddress[0]}, true)
	t.Cleanup(s.pinned.Close)
	return s
}
