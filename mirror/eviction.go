package mirror

// This file refuses and reports a Redis that can evict the keys of a mirror, which would then read as absent.

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/base/usercode"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/redis/touch"
)

const evictionRemedy = "use noeviction, or a volatile policy and keys without a TTL"

// checkPolicies returns an error if a primary may evict any key. A primary that does not answer is left to Health.
//
// A volatile policy passes, because it is the default of managed servers, and right for keys without a TTL.
func checkPolicies(ctx context.Context, name string, primaries []*servers.Server) error {
	var found atomic.Pointer[string]
	_ = servers.InParallel(primaries, func(s *servers.Server) error {
		if s.Send.Redis == nil || s.Unreachable() {
			return nil
		}
		if answer, _ := touch.AskPolicy(ctx, s); answer.Eviction.TakesAnyKey() {
			found.Store(&answer.Eviction.Policy)
		}
		return nil
	})
	policy := found.Load()
	if policy == nil {
		return nil
	}
	return fmt.Errorf("nearcache: mirror %q: Redis has the maxmemory-policy %s, so it can evict the mirror's keys, "+
		"which then read as absent: set that policy to noeviction (or to volatile-lru, for keys without a TTL), "+
		"or set Config.AllowLoss to accept the loss", name, *policy)
}

// An exposure is what a mirror knows about its keys' risk of eviction. An invalidation does not say that Redis has
// evicted its key, so the mirror can only compare its TTLs with what each primary reports about all keys.
type exposure struct {
	volatile int // present keys with a TTL

	// volatileAt is when volatile last changed. It is zero once that count is 0, and the primaries have reported since.
	// Until then, the last keys with a TTL may have been evicted.
	volatileAt time.Time

	evicted bool // a primary has evicted keys while the mirror's were at risk; it stays set, as the keys stay lost
}

// isAtRisk reports whether a primary can evict keys that the mirror holds, or has just held.
func (x *exposure) isAtRisk(e touch.Eviction) bool {
	return e.TakesAnyKey() || e.TakesKeysWithTTL() && !x.volatileAt.IsZero()
}

// observe takes the latest reports of the primaries. It returns a policy that puts keys at risk, or "".
func (x *exposure) observe(reports []touch.Eviction) (policy string) {
	areLater := true
	for _, e := range reports {
		if x.isAtRisk(e) {
			policy = e.Policy
			x.evicted = x.evicted || e.Happened
		}
		areLater = areLater && e.AsOf.After(x.volatileAt)
	}
	if x.volatile == 0 && areLater {
		x.volatileAt = time.Time{}
	}
	return policy
}

// evictions returns what the mirror's primaries have last reported.
func (m *mirror) evictions() []touch.Eviction {
	if m.node.Embedded != nil { // an embedded store never evicts the keys of an open mirror
		return nil
	}
	return lists.Map(m.keyRange.primaries(), m.node.Touch.Eviction)
}

// watchEviction records evictions, and logs each policy that puts keys at risk once. Only run calls it.
func (m *mirror) watchEviction(ctx context.Context) {
	var policy string
	reports := m.evictions()
	m.locked(func() { policy = m.observe(reports) })
	if policy != "" && policy != m.loop.loggedPolicy {
		m.loop.loggedPolicy = policy
		m.node.Logger.LogAttrs(usercode.Advice(ctx), slog.LevelWarn,
			"nearcache: Redis can evict the keys of a mirror, which then read as absent: "+evictionRemedy,
			slog.String("mirror", m.keys.Cache), slog.String("policy", policy))
	}
}

// evictionWarning says for Health.Reason that the mirror can lose keys, or may have lost some. Otherwise it returns "".
func (m *mirror) evictionWarning() string {
	reports := m.evictions()
	m.mu.Lock()
	defer m.mu.Unlock()
	// An empty mirror cannot tell whether its keys have TTLs. Redis may have evicted all of them before the first scan.
	isEmpty := m.loaded && m.broken == nil && m.stats.Keys == 0
	mayHaveEmptied := func(e touch.Eviction) bool { return isEmpty && e.TakesKeysWithTTL() && e.Happened }
	if m.evicted || slices.ContainsFunc(reports, mayHaveEmptied) {
		return fmt.Sprintf("Redis has evicted keys, and any of the mirror %q among them read as absent: %s, "+
			"and write the mirror's keys again", m.keys.Cache, evictionRemedy)
	}
	if i := slices.IndexFunc(reports, m.isAtRisk); i >= 0 {
		return fmt.Sprintf("Redis can evict keys of the mirror %q under the maxmemory-policy %s, "+
			"and they then read as absent: %s", m.keys.Cache, reports[i].Policy, evictionRemedy)
	}
	return ""
}
