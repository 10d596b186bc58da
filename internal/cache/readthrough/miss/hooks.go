package miss

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/reads/expiry"
	"github.com/go-nearcache/nearcache/internal/values/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// Hooks connect the features that build on the pipeline. Set them before the first read. Only Events is required.
type Hooks struct {
	Events    Events
	FailSafe  FailSafe
	Refresher Refresher
	Registry  Registry

	// Origins has the TTL with which each value was stored, which decides when its refresh is due. If Origins is nil,
	// every value counts as stored with Expiry.TTL.
	Origins *expiry.Origins

	// Extends means that a refresh restarts the TTL instead of calling a loader. The cache of tag generations sets it.
	Extends bool
}

// Events receives the hits, misses and loads that users can subscribe to. No method may block.
type Events interface {
	Hit(key string, absent bool) // called while the flag Subscribed or Watched is on
	Miss(key string)
	Loaded(key string, err error)
}

// A DueItem is an item that was read shortly before its expiry, and so needs a refresh.
type DueItem struct {
	Key   string
	Hash  localcache.Key
	Since localcache.Instant // when the item became due
}

// A Refresher schedules refreshes.
type Refresher interface {
	// MarkPending records that an item is being refreshed, so that concurrent readers start only one. If it reports
	// true, the caller must pass the item to Schedule or Run.
	MarkPending(DueItem) bool

	// Schedule refreshes items in the background, without the context values of the request.
	Schedule(request *reqctx.Request, items []DueItem, own OwnLoader)

	// Run refreshes items inside the reader's call.
	Run(ctx context.Context, items []DueItem, own OwnLoader)

	// Forgo reports that a request's connection keeps it from refreshing inside its call.
	Forgo(request *reqctx.Request)
}

// A Registry records the Redis keys of tagged items, so that a writer can find and delete them. Each key must be
// registered before a loaded value is stored under it.
type Registry interface {
	Register(ctx context.Context, keys []string, ttls []time.Duration) error

	// LagEnds returns for each key when lag ends after the last invalidation of its tags, or localcache.Never if that
	// is unknown.
	LagEnds(ctx context.Context, keys []string, lag time.Duration) []localcache.Instant

	// Findable reports whether writers can find a key. If not, a read of the key treats Redis as unavailable.
	Findable(key string) bool
}
