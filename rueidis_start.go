package nearcache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/internal/cache/rueidisclient"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/usercode"
)

// NewRueidis is rueidis.NewClient with L1 in place of rueidis's own cache: see [Client.Rueidis]. prefixes is
// Options.Prefixes, where "user:*" means "user:". All other options have their defaults: see [NewRueidisWithOptions].
// [FromRueidis] returns the Client behind the result.
//
// Three fields of the option need a closer look, and docs/migrating.md lists those that cannot apply:
//
//   - With DisableCache, Redis answers every read of the result, and need not have tracking. Typed caches on the
//     Client still use L1 where the server tracks. If no Client can use the option, as with SendToReplicas, the result
//     is that of rueidis.NewClient.
//   - CacheSizeEachConn is the default of Options.MaxBytes, for all connections together. It counts as at least 1 MiB.
//   - With ForceSingleClient, an error that wraps ErrUnavailable comes with a client, as in rueidis. Its first use
//     starts it as Options.StartWithoutRedis does. An unused client needs no Close.
func NewRueidis(option rueidis.ClientOption, prefixes ...string) (rueidis.Client, error) {
	return NewRueidisWithOptions(Options{Redis: option, Prefixes: prefixes})
}

// NewRueidisWithOptions is [NewRueidis] with all options. Options.Redis is the option of rueidis.NewClient. Its
// timeouts default to those of rueidis, or to 2 × RemoteTimeout if that is longer.
//
// The start needs more of Redis than that of rueidis does. If it fails while rueidis.NewClient succeeds, it is retried
// until Dialer.Timeout has passed.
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

// startUncached is startDropIn for DisableCache. It keeps as much for typed caches as the server and the options allow:
// a Client with tracking, a Client without tracking, or no Client.
func startUncached(options Options) (rueidis.Client, error) {
	if options.StartWithoutRedis { // the server may refuse tracking after the start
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

// openLikeRueidis is Open that outlasts a failure which would not have stopped rueidis. It fails as promptly as
// rueidis if Redis is down.
func openLikeRueidis(ctx context.Context, options Options) (*Client, error) {
	timeout := options.Redis.Dialer.Timeout
	until := time.Now().Add(timeout)
	slowCredentials := watchCredentials(&options.Redis)
	client, err := openUnlessBusy(ctx, options)
	if slowCredentials.Load() || errors.Is(err, conn.ErrSlowCredentials) {
		until = until.Add(timeout) // rueidis does not count the time of AuthCredentialsFn
	}
	mayRetry := func() bool { return errors.Is(err, ErrUnavailable) && time.Now().Before(until) }
	if !mayRetry() {
		return client, err
	}
	if plainErr := tryPlainStart(options.Redis); plainErr != nil {
		return nil, err
	}
	backoff := background.Backoff{Max: 200 * time.Millisecond}
	for mayRetry() {
		backoff.Wait(ctx)
		client, err = open(ctx, options, true)
	}
	return client, err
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

// openUnlessBusy shortens the wait of Open for a server that runs a script, if that fails the start of rueidis.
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

// tryPlainStart returns the error of rueidis.NewClient, without its cache and its replicas.
func tryPlainStart(option rueidis.ClientOption) error {
	tracks := !option.DisableCache
	option.DisableCache, option.OnInvalidations, option.ShuffleInit = true, nil, false
	option.ReadNodeSelector, option.Standalone = nil, rueidis.StandaloneOption{}
	plain, err := conn.NewClient(conn.ShareCredentials(conn.BoundDials(usercode.Redis(option)), conn.Renewal{}))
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
