package readthrough

import (
	"context"
	"errors"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/expiry"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/usercode"
)

// A Registry records the Redis keys of tagged items, so that a writer can find and delete them. Each key must be
// registered before a loaded value is stored under it.
type Registry interface {
	Register(ctx context.Context, keys []string, ttls []time.Duration) error

	// Findable reports whether writers can find a key. If not, a read of the key treats Redis as unavailable.
	Findable(key string) bool
}

var errUnfindable = errors.New("the generations of the item's tags are unknown")

// registeredTTL is the TTL with which a key is added to the Registry of tagged items before its load, when the item's
// own TTL is still unknown.
func (e *executor) registeredTTL() time.Duration {
	return max(e.Expiry.MaxRemote(expiry.Entry{}, 0), e.Expiry.NegativeTTL)
}

// registerTagged adds the keys of tagged items to the Registry in the background, so that writers can find them. The
// returned function waits for the result. An update registers nothing here, because its writer does that.
func (e *executor) registerTagged(ctx context.Context, attempts []*attempt, ttl func(*attempt) time.Duration) func() error {
	if e.Registry == nil || !e.plan.strategy.cachesResult() || len(attempts) == 0 {
		return func() error { return nil }
	}
	keys, ttls := lists.Map(attempts, func(a *attempt) string { return a.key }), lists.Map(attempts, ttl)
	result := usercode.Go(
		func() error { return e.Registry.Register(ctx, keys, ttls) },
		func(ending *usercode.Ending) error { return e.Node.Panicked("the tags function", ending) })
	return func() error { return <-result }
}

// registerLonger adds leased keys to the Registry again if their values' TTL exceeds the TTL that was registered before
// the load. Otherwise a value would outlive its registration, and writers could not find it.
func (e *executor) registerLonger(ctx context.Context, attempts []*attempt) {
	if e.Registry == nil {
		return
	}
	ttl := func(a *attempt) time.Duration { return e.Expiry.MaxRemote(a.encoded.entry, 0) }
	longer := lists.Filter(attempts, func(a *attempt) bool { return a.leased() && ttl(a) > e.registeredTTL() })
	if e.registerTagged(ctx, longer, ttl)() != nil {
		for _, a := range longer {
			e.Node.Remote.QueueDelete(e.Keys.Full(a.key))
		}
	}
}
