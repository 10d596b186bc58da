package miss

import (
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/internal/reads/expiry"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/redis/settings"
	"github.com/go-nearcache/nearcache/internal/values/keycodec"
	"github.com/go-nearcache/nearcache/internal/values/valuecodec"
)

// A Spec describes one cache to the stages of a miss. It does not change after the first read. The root package's
// Config and Options document the fields from Load to DegradedTTL.
type Spec struct {
	*settings.Settings
	Servers *servers.Pool
	Keys    keycodec.Space
	Codec   *valuecodec.Codec
	Expiry  *expiry.Policy
	Errors  Errors

	Load                   KeyLoader
	LoadMany               BatchLoader
	LoadPerCall, NoMarkers bool
	CacheInTransaction     bool
	TraceKeys              bool
	LoadTimeout, SourceLag time.Duration
	DegradedTTL            time.Duration

	Hooks
}

// Loads reports whether the cache has Load or LoadMany.
func (s *Spec) Loads() bool { return s.Load != nil || s.LoadMany != nil }

// Reloads reports whether every item can be loaded again, by the cache or by its readers. An item that Redis lacks may
// then exist.
func (s *Spec) Reloads() bool { return s.Loads() || s.LoadPerCall }

// Loaders picks the loader of a read, and returns nil for the other kind. A batch prefers LoadMany to Load.
func (s *Spec) Loaders(own OwnLoader, batch bool) (KeyLoader, BatchLoader) {
	switch {
	case own.Exists():
		return own.Key, own.Batch
	case s.LoadMany != nil && (batch || s.Load == nil):
		return nil, s.LoadMany
	}
	return s.Load, nil
}

// LeaseTTL returns the TTL of a lease, which is long enough for a load and the storing of its result.
func (s *Spec) LeaseTTL() time.Duration { return s.LoadTimeout + s.RemoteTimeout }

// Owner returns the primary of a key.
func (s *Spec) Owner(key string) *servers.Server { return s.Servers.Of(s.Keys.Prefix, key) }

// HedgeDelay is how long a round trip to Redis may take before a waiting reader may start a hedged load.
func (s *Spec) HedgeDelay() time.Duration { return s.RemoteTimeout / 10 }

// ServerStart returns the start for the stamp of a value that the database is about to give or take.
func (s *Spec) ServerStart(key string) uint32 {
	if s.NoMarkers {
		return 0
	}
	return s.Owner(key).Started()
}

// StaleInput is the error for a read that accepts no stale data, if its loader has read a stale value from a cache.
func (s *Spec) StaleInput(stale *loadcall.Staleness) error {
	return fmt.Errorf("nearcache: cache %q: the loader could read one of its inputs only as a stale value: %w",
		s.Keys.Cache, stale.Reason)
}
