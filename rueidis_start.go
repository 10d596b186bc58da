package nearcache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/usercode"
)

// NewRueidis is rueidis.NewClient with L1 in place of rueidis's own cache: see [Client.Rueidis]. prefixes is Options.Prefixes, where
// "user:*" means "user:". All other options have their defaults: see [NewRueidisWithOptions]. [FromRueidis] returns the Client behind the result.
func NewRueidis(option rueidis.ClientOption, prefixes ...string) (rueidis.Client, error) {
	return NewRueidisWithOptions(Options{Redis: option, Prefixes: prefixes})
}

// NewRueidisWithOptions is [NewRueidis] with all options. Options.Redis is the option of rueidis.NewClient. Its timeouts default to
// those of rueidis, or to 2 × RemoteTimeout if that is longer.
//
// The start needs more of Redis than that of rueidis does. If it fails while rueidis.NewClient succeeds, it is retried until Dialer.Timeout has passed.
func NewRueidisWithOptions(options Options) (_ rueidis.Client, err error) {
	if options.Prefixes, err = dropin.LiteralPrefixes(options.Prefixes); err != nil {
		return nil, err
	}
	redis, least := &options.Redis, 2*options.RemoteTimeout
	redis.ConnWriteTimeout = cmp.Or(redis.ConnWriteTimeout, max(least, 10*redis.Dialer.KeepAlive, 10*rueidis.DefaultTCPKeepAlive))
	redis.Dialer.Timeout = cmp.Or(redis.Dialer.Timeout, max(least, rueidis.DefaultDialTimeout))
	redis.Sentinel.Dialer.Timeout = cmp.Or(redis.Sentinel.Dialer.Timeout, max(least, rueidis.DefaultDialTimeout))
	ctx := context.Background()
	client, err := openLikeRueidis(ctx, options)
	if err != nil {
		return nil, err
	}
	wrapped, err := client.Rueidis()
	if err != nil {
		return nil, errors.Join(err, client.Close(ctx))
	}
	return wrapped, nil
}

// openLikeRueidis is Open that outlasts a failure which would not have stopped rueidis. It fails as promptly as rueidis if Redis is down.
func openLikeRueidis(ctx context.Context, options Options) (*Client, error) {
	timeout := options.Redis.Dialer.Timeout
	until := time.Now().Add(timeout)
	slowCredentials := watchCredentials(&options.Redis)
	client, err := openUnlessBusy(ctx, options)
	if slowCredentials.Load() || errors.Is(err, conn.ErrSlowCredentials) { // rueidis does not count the time of AuthCredentialsFn
		until = until.Add(timeout)
	}
	mayRetry := func() bool { return errors.Is(err, ErrUnavailable) && time.Now().Before(until) }
	if mayRetry() && startRueidis(options.Redis) == nil {
		for backoff := (background.Backoff{Max: 200 * time.Millisecond}); mayRetry() && backoff.Wait(ctx); {
			client, err = open(ctx, options, true)
		}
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
			if reply.Is(startRueidis(options.Redis), reply.Busy) {
				giveUp(fmt.Errorf("%w: it is busy with a script: try again, or set Options.StartWithoutRedis", ErrUnavailable))
			}
		}).Stop()
	}
	client, err := open(ctx, options, true)
	if err != nil && ctx.Err() != nil {
		err = background.Cause(ctx)
	}
	return client, err
}

// startRueidis returns the error of rueidis.NewClient, without its cache and its replicas.
func startRueidis(option rueidis.ClientOption) error {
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
	if err := plain.Do(ctx, plain.B().Ping().Build()).Error(); tracks && reply.Is(err, reply.Busy) {
		return err // the server would refuse the CLIENT TRACKING of rueidis's cache too
	}
	return nil
}
