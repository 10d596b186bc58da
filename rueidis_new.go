package nearcache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/base/usercode"
	"github.com/go-nearcache/nearcache/internal/dropin"
	"github.com/go-nearcache/nearcache/internal/dropin/rueidisclient"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/wire/connector"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/tracking"
)

// NewRueidis is rueidis.NewClient with L1 in place of rueidis's own cache: see [Client.Rueidis]. prefixes is
// Options.Prefixes, where "user:*" means "user:". All other options have their defaults: see [NewRueidisWithOptions].
// [FromRueidis] returns the Client behind the result.
//
// # Fields of the option
//
// The fields of rueidis.ClientOption work as in rueidis, except these:
//
//   - With DisableCache, Redis answers every read of the result, and need not have tracking. Typed caches on the
//     Client still use L1 where the server tracks.
//   - SendToReplicas, ReplicaSelector, ReplicaOnly and Standalone.EnableRedirect are refused, because L1 must know each
//     key's primary. So is ForceSingleClient on a cluster node. If no Client can use the option and DisableCache is
//     set, the result is that of rueidis.NewClient, which FromRueidis does not know.
//   - ReadNodeSelector, Standalone.ReplicaAddress, EnableReplicaAZInfo and AZFromInfo apply only to typed caches.
//   - CacheSizeEachConn is the default of Options.MaxBytes, for all connections together. It counts as at least 1 MiB.
//   - With ForceSingleClient, an error that wraps ErrUnavailable comes with a client, as in rueidis. Its first use
//     starts it as Options.StartWithoutRedis does. An unused client needs no Close.
//   - OnInvalidations gets every change under the prefixes. OPTOUT and BCAST in ClientTrackingOptions work with it, so
//     rueidislock can use NewRueidis in its ClientBuilder. So can rueidisaside, if the prefixes cover its keys and
//     "rueidisid:". Otherwise its readers wait until their deadline.
//   - NewCacheStoreFn is ignored, and so is ClientTrackingOptions without OnInvalidations. L1 and its prefixes replace
//     them.
//   - AlwaysPipelining applies only to blocking commands, which a cancellation then ends even if their context has a
//     deadline. Shared connections always pipeline.
//   - ClusterOption applies to uncached and redirected commands. L1 reads the cluster's slots by itself.
//
// # Differences from rueidis
//
//   - rueidis.MSet, MSetNX, MSetEX and JsonMSet send one command for each key. For an atomic write, send MSET or MSETNX
//     with Do.
//   - So if one key exists, MSetNX still writes the free keys. It returns rueidis.Nil for each key that exists, and
//     never ErrMSetNXNotSet.
//   - Outside a cluster, JsonMGet, MDel, MUnlink and any pipeline of only single-key deletions become a transaction, if
//     the server accepts one. MGet stays one command there. More than 10,000 deletions stay a pipeline, and so do
//     deletions of which an ACL denies one. To delete all keys or none, send one DEL with Do.
//   - With DisableCache, MGetCache still sends one GET for each key. So it is not atomic, a key of another type gets
//     WRONGTYPE instead of nil, and a denied key fails alone. Use MGet instead.
//   - With DisableCache, a replica or a proxy that hangs up on CLIENT TRACKING delays the start. NewRueidis then
//     returns the result of rueidis.NewClient after Dialer.Timeout.
//   - The first read of a key does not always fill L1. See
//     https://github.com/go-nearcache/nearcache/blob/main/docs/drop-in.md#what-l1-caches
//   - A hit does not return its command to rueidis's pool. Pin a frequent command to avoid the allocation.
//   - Outside a cluster and Sentinel, subscriptions share one further connection, so that their handlers can read. Up
//     to 1,024 messages or 1 MiB wait in memory while a handler works on the previous messages.
//   - With a version of rueidis that nearcache does not know, DoCache caches nothing, and OnInvalidations gets nil for
//     each change. Typed caches and package goredis still hit. Health.Reason reports the version once the program has
//     this client.
//
// # Limits shared with rueidis
//
//   - On a stalled cluster or with Sentinel, a write can wait beyond its deadline, behind hundreds of calls without a
//     deadline or a key. A redirected write can wait for Dialer.Timeout.
//   - With AlwaysPipelining, Dedicated can outlast its deadline while Redis hangs, after a blocking command.
//   - On a cluster or with Sentinel, a handler of Receive that calls Do can hang in a burst of messages. Pass that work
//     to another goroutine.
//
// The manual describes the [order of reads], and the [workloads that seldom hit].
//
// [order of reads]: https://github.com/go-nearcache/nearcache/blob/main/docs/drop-in.md#order-of-reads
// [workloads that seldom hit]: https://github.com/go-nearcache/nearcache/blob/main/docs/drop-in.md#where-it-is-slower
func NewRueidis(option rueidis.ClientOption, prefixes ...string) (rueidis.Client, error) {
	return NewRueidisWithOptions(Options{Redis: option, Prefixes: prefixes})
}

// NewRueidisWithOptions is [NewRueidis] with all options. Options.Redis is the option of rueidis.NewClient. Its
// timeouts default to those of rueidis, or to 2 × RemoteTimeout if that is longer.
//
// Starting a Client takes more connections and commands than rueidis.NewClient does. If the start fails while
// rueidis.NewClient succeeds, the start is retried until Dialer.Timeout has passed. With Sentinel, the start waits for
// a stalled primary one Dialer.Timeout longer than rueidis does.
func NewRueidisWithOptions(options Options) (rueidis.Client, error) {
	prefixes, err := dropin.LiteralPrefixes(options.Prefixes)
	if err != nil {
		return nil, err
	}
	options.Prefixes = prefixes
	if slices.Contains(options.Redis.InitAddress, extension.TestAddress) {
		options.Redis.DisableCache = false
	}
	options.warnOfSmallerCache()
	options = options.asRueidisReadsThem()
	start := startDropIn
	if options.Redis.DisableCache {
		start = startUncached
	}
	client, err := start(options)
	if options.Redis.ForceSingleClient && errors.Is(err, ErrUnavailable) {
		options.StartWithoutRedis = true
		client = rueidisclient.Defer(func() (rueidis.Client, error) { return start(options) })
	}
	return client, err
}

// startUncached is startDropIn for DisableCache. The program may still want typed caches, so it tries a Client with
// tracking, then a Client without tracking, and last rueidis.NewClient.
func startUncached(options Options) (rueidis.Client, error) {
	// Open may succeed before the server is reached, so a refusal of tracking would come too late for the fallback
	// below. Accept a server without tracking from the start.
	if options.StartWithoutRedis {
		options = options.withOptionalTracking()
	}
	client, err := startDropIn(options)
	if errors.Is(err, ErrNoTracking) {
		client, err = startDropIn(options.withOptionalTracking())
	}
	if isNeedOfL1(err) {
		return rueidis.NewClient(options.Redis)
	}
	return client, err
}

// startDropIn opens a Client and returns its drop-in client.
func startDropIn(options Options) (rueidis.Client, error) {
	ctx := context.Background()
	client, err := openLikeRueidis(ctx, options)
	if err != nil {
		return nil, err
	}
	settings := rueidisSettings{disableCache: options.Redis.DisableCache, noTouch: options.Redis.ClientNoTouch}
	wrapped, err := clientOf(client).dropIn(settings)
	if err != nil {
		return nil, errors.Join(err, client.Close(ctx))
	}
	return wrapped, nil
}

// openLikeRueidis is Open with retries. If Open fails with ErrUnavailable while rueidis alone can connect, it retries
// until Dialer.Timeout. If Redis is down, it fails as promptly as rueidis.
func openLikeRueidis(ctx context.Context, options Options) (*Client, error) {
	timeout := options.Redis.Dialer.Timeout
	until := time.Now().Add(timeout)
	slowCredentials := watchCredentials(&options.Redis)
	client, err := openUnlessBusy(ctx, options)
	if slowCredentials.Load() || errors.Is(err, dial.ErrSlowCredentials) {
		// Allow more time, because rueidis does not count a slow AuthCredentialsFn against its dial timeout.
		until = until.Add(timeout)
	}
	mayRetry := func() bool { return errors.Is(err, ErrUnavailable) && time.Now().Before(until) }
	plainWaitsLonger := sentinelPrimaryIsDown(options.Redis, err)
	if !mayRetry() && !plainWaitsLonger {
		return client, err
	}
	if plainErr := tryPlainStart(options.Redis); plainErr != nil {
		return nil, err
	}
	if plainWaitsLonger {
		until = time.Now().Add(timeout)
	}
	backoff := background.Backoff{Max: 200 * time.Millisecond}
	for mayRetry() {
		backoff.Wait(ctx)
		client, err = open(ctx, options, true)
	}
	return client, err
}

// sentinelPrimaryIsDown reports whether Open has reached the sentinels, but not their primary. rueidis then dials the
// primary once for each sentinel, and so outlasts a stall of several dial timeouts.
func sentinelPrimaryIsDown(option rueidis.ClientOption, err error) bool {
	link, ok := errors.AsType[*tracking.LinkError](err)
	if !ok || option.Sentinel.MasterSet == "" {
		return false
	}
	return errors.Is(link.Kind, tracking.ErrLinkDown) && !slices.Contains(option.InitAddress, link.Address)
}

// watchCredentials returns a flag that is set once a call of AuthCredentialsFn has used half of the dial timeout.
func watchCredentials(option *rueidis.ClientOption) *atomic.Bool {
	slow, ask, limit := new(atomic.Bool), option.AuthCredentialsFn, option.Dialer.Timeout/2
	if ask != nil {
		option.AuthCredentialsFn = func(about rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
			defer time.AfterFunc(limit, func() { slow.Store(true) }).Stop()
			return ask(about)
		}
	}
	return slow
}

// openUnlessBusy is Open, but gives up early if Redis is blocked by a script (BUSY) and rueidis.NewClient would fail
// too. Open alone would wait for the script.
func openUnlessBusy(ctx context.Context, options Options) (*Client, error) {
	ctx, giveUp := background.WithCancelCause(ctx)
	defer giveUp(nil)
	if !options.StartWithoutRedis {
		defer time.AfterFunc(max(options.RemoteTimeout, DefaultRemoteTimeout)*3/2, func() {
			if reply.Is(tryPlainStart(options.Redis), reply.Busy) {
				giveUp(fmt.Errorf("%w: it is busy with a script: "+
					"try again, or set Options.StartWithoutRedis", ErrUnavailable))
			}
		}).Stop()
	}
	client, err := open(ctx, options, true)
	if err != nil && ctx.Err() != nil {
		err = background.Cause(ctx)
	}
	return client, err
}

// tryPlainStart tests whether rueidis.NewClient would start, and returns its error. The test client uses no cache and
// no replicas.
func tryPlainStart(option rueidis.ClientOption) error {
	tracks := !option.DisableCache
	option.DisableCache, option.OnInvalidations, option.ShuffleInit = true, nil, false
	option.ReadNodeSelector, option.Standalone = nil, rueidis.StandaloneOption{}
	plain, err := connector.NewClient(dial.ShareCredentials(dial.Bound(usercode.Redis(option)), dial.Renewal{}))
	if err != nil {
		return err
	}
	defer plain.Close()
	ctx, cancel := context.WithTimeout(context.Background(), option.Dialer.Timeout)
	defer cancel()
	err = plain.Do(ctx, plain.B().Ping().Build()).Error()
	if tracks && reply.Is(err, reply.Busy) {
		return err // the server would refuse the CLIENT TRACKING of rueidis's cache too
	}
	return nil
}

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
