package nearcache

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/tracking"
)

// rueidisSettings are the fields of Options.Redis that only NewRueidis applies to the drop-in client.
type rueidisSettings struct{ disableCache, noTouch bool }

// The range of Options.MaxBytes.
const minMaxBytes, maxMaxBytes = 1 << 20, 1 << 40

// asRueidisReadsThem returns options with which Open gives Options.Redis the meaning that it has in rueidis.NewClient.
func (o Options) asRueidisReadsThem() Options {
	redis := &o.Redis
	minTimeout := 2 * o.RemoteTimeout
	dialTimeout := max(minTimeout, rueidis.DefaultDialTimeout)
	keepAlive := max(redis.Dialer.KeepAlive, rueidis.DefaultTCPKeepAlive)
	redis.ConnWriteTimeout = cmp.Or(redis.ConnWriteTimeout, max(minTimeout, 10*keepAlive))
	redis.Dialer.Timeout = cmp.Or(redis.Dialer.Timeout, dialTimeout)
	redis.Sentinel.Dialer.Timeout = cmp.Or(redis.Sentinel.Dialer.Timeout, dialTimeout)

	addresses := slices.Clone(redis.InitAddress)
	if redis.ShuffleInit {
		rand.Shuffle(len(addresses), func(i, j int) { addresses[i], addresses[j] = addresses[j], addresses[i] })
	}
	if redis.Sentinel.MasterSet != "" {
		redis.ForceSingleClient = false
	}
	if redis.ForceSingleClient && len(addresses) > 1 {
		addresses = addresses[:1]
	}
	redis.InitAddress = addresses

	if o.MaxBytes == 0 && redis.CacheSizeEachConn > 0 {
		o.MaxBytes = min(max(int64(redis.CacheSizeEachConn), minMaxBytes), maxMaxBytes)
	}
	if redis.DisableCache {
		redis.ClientTrackingOptions = nil
	}
	return o
}

// warnOfSmallerCache logs the fields of Options.Redis that lower the drop-in client's hit ratio. A program may have set
// them only to keep rueidis's own cache out of the way.
func (o Options) warnOfSmallerCache() {
	logger := o.logger()
	ctx := usercode.Advice(context.Background())
	if o.Redis.DisableCache {
		logger.WarnContext(ctx, "nearcache: DisableCache is set, so Redis answers every DoCache: clear it to use L1")
	}
	if size := o.Redis.CacheSizeEachConn; o.MaxBytes == 0 && 0 < size && size < DefaultMaxBytes {
		logger.WarnContext(ctx, "nearcache: CacheSizeEachConn limits all of L1 to less than its default: "+
			"set Options.MaxBytes to choose the size", slog.Int("bytes", max(size, minMaxBytes)))
	}
}

// withOptionalTracking returns options that accept a server without tracking. L1 holds nothing from such a server.
func (o Options) withOptionalTracking() Options {
	if o.Tracking == RequireTracking && o.DegradedTTL == 0 {
		o.Tracking, o.DegradedTTL = Degrade, NoLocal
	}
	return o
}

// isNeedOfL1 reports whether Open has failed only because of a requirement of L1, such as tracking or a primary.
// rueidis.NewClient may accept the same server and options.
func isNeedOfL1(err error) bool {
	if refused, ok := errors.AsType[errs.OptionError](err); ok {
		return slices.Contains([]string{
			"Redis.ReplicaOnly", "Redis.SendToReplicas or ReplicaSelector", "Redis.ForceSingleClient",
			"Redis.Standalone.ReplicaAddress", "Redis.Standalone.EnableRedirect",
		}, refused.Field)
	}
	link, ok := errors.AsType[*tracking.LinkError](err)
	hangsUp := ok && link.Step == "CLIENT TRACKING" // as some proxies do after an unknown command
	return hangsUp || errors.Is(err, ErrNoTracking) || errors.Is(err, tracking.ErrNotPrimary)
}
