package servers

import (
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/replica"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// The followed replica stops applying writes for a while. A successor cannot take over meanwhile.
func TestAFollowedReplicaYieldsAfterTheGracePeriod(t *testing.T) {
	// With the settings of primaryAt, a replica is unusable after 750 ms, and the grace period is 1.5 s.
	const brief, long = 2 * time.Second, 3 * time.Second
	for name, test := range map[string]struct {
		switching bool
		stall     time.Duration
		yields    bool
	}{
		"the only replica stalls": {false, long, true},
		"the only replica lags":   {false, brief, false},
		"a stall during a switch": {true, long, true},
		"a lag during a switch":   {true, brief, false},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				primary := unreachablePrimary(t, func() {})
				followed := follow(t, primary)
				s := selection{replicaSelector: &primary.replicas, current: followed}
				if test.switching {
					s.previous, s.current = followed, &replicaState{pool: primary.pool, primary: primary}
					s.current.server = primary.pool.newServer(tracking.Node{}, func(*Server, *send.Config) {})
				}
				review := func() { s.review([]tracking.Node{s.current.server.Node}) }
				for range 3 { // lags do not add up
					followed.advanceTo(localcache.Now())
					review()
					for end := time.Now().Add(test.stall); time.Now().Before(end) && followed.isFollowed(); {
						time.Sleep(retryInterval)
						if test.switching {
							s.current.advanceTo(localcache.Now())
						}
						review()
					}
					state := primary.Guard.State()
					if yielded := errors.Is(state.Failure, replica.ErrBehind) && state.NeedsPrimary; yielded != test.yields {
						t.Fatalf("yielded: %t, with the failure %v", yielded, state.Failure)
					}
					if test.yields {
						return
					}
				}
			})
		})
	}
}
