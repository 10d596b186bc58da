package servers

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

func newModeState(t *testing.T) *modeState {
	local, err := localcache.New(localcache.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(local.Close)
	m := &modeState{shard: local.NewShard(), closed: new(atomic.Bool)}
	m.connected(time.Now(), false)
	return m
}

func TestOnlyAReplayResumes(t *testing.T) {
	for _, replayed := range []bool{false, true} {
		m := newModeState(t)
		if m.disconnected(tracking.ErrLinkDown, false); m.shard.Live() {
			t.Error("the shard is live without a connection")
		}
		if _, resumed := m.connected(time.Now(), replayed); resumed != replayed {
			t.Errorf("replayed is %t, and resumed is %t", replayed, resumed)
		}
	}
}

func TestVerdictConcernsOnlyItsConnection(t *testing.T) {
	m, reason, best := newModeState(t), errors.New("no push"), func() Mode { return ByTTL }
	if m.degrade(0, reason, best) || !m.degrade(1, reason, best) {
		t.Fatal("only the latest connection may degrade the server")
	}
	if protects, _ := m.connected(time.Now(), false); protects || m.promote(1) || !m.promote(2) {
		t.Error("a new connection must be verified before it protects L1")
	}
}
