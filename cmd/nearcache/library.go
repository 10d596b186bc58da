package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
)

// doctorKeys follows the prefix in each key that doctor writes. It is also the prefix if the caller names none.
// Mirrors ignore such keys: see servers.IsOwnKey.
const doctorKeys = "nearcache:doctor:"

// library does what a service does: it opens a client, and writes and reads under each prefix on each primary.
func (e *examination) library(ctx context.Context, nodes []primary) {
	say := func(check string, l level, text string) {
		if ctx.Err() == nil {
			e.add(finding{About: "the library", Check: check, Level: l, Text: text})
		}
	}
	began := time.Now()
	client, err := openQuietly(ctx, nearcache.Options{Redis: e.option, Prefixes: e.listed(), RemoteTimeout: patience})
	if err != nil {
		say("open", problem, "nearcache.Open fails: "+e.secrets.Redact(err).Error())
		if errors.Is(err, nearcache.ErrNoTracking) {
			say("tracking", note, "without tracking, typed caches keep their staleness bound with Tracking: nearcache.RequireBus. "+
				"Options.Bus can use broadcast.NewRedisStreams on this server")
		}
		return
	}
	defer closeClient(ctx, client)
	say("open", fine, fmt.Sprintf("nearcache.Open succeeded in %v", brief(time.Since(began))))

	var lags []time.Duration
	for _, prefix := range e.prefixes {
		measured, err := e.tryPrefix(ctx, client, prefix, nodes)
		if err != nil {
			say("writes", problem, fmt.Sprintf("under %q, %v", prefix, e.secrets.Redact(err)))
			return
		}
		lags = append(lags, measured...)
	}
	say("writes", fine, "Set, Get and Delete work")
	slices.Sort(lags)
	median := lags[len(lags)/2]
	text := fmt.Sprintf("another client's write is visible within %v (median of %d, maximum %v)", brief(median), len(lags), brief(lags[len(lags)-1]))
	if median <= nearcache.DefaultMaxStaleness/4 {
		say("pushes", fine, text)
		return
	}
	say("pushes", note, text+". The network or the server is slow, and reads will wait for it: raise Options.MaxStaleness")
	// doctor's own timeouts are long. The server is slow, so check that Open also succeeds with a service's defaults.
	if hasty, err := openQuietly(ctx, nearcache.Options{Redis: e.option, Prefixes: e.listed()}); err != nil {
		say("open", problem, fmt.Sprintf("nearcache.Open fails with the default timeouts: raise Options.RemoteTimeout: %v", e.secrets.Redact(err)))
	} else {
		closeClient(ctx, hasty)
	}
}

func closeClient(ctx context.Context, client *nearcache.Client) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = client.Close(ctx) // the program is about to exit anyway
}

// tryPrefix writes and reads a key on each primary that can own a key under the prefix. It returns how long each write
// took to become visible. Without an error, lags is not empty.
func (e *examination) tryPrefix(ctx context.Context, client *nearcache.Client, prefix string, nodes []primary) (lags []time.Duration, err error) {
	prefix += doctorKeys
	cache, err := nearcache.New(client, nearcache.Config[string]{Name: rand.Text(), Prefix: prefix, Codec: nearcache.String(), TTL: time.Minute})
	if err != nil {
		return nil, err
	}
	for _, node := range nodes {
		key, ok := node.keyUnder(prefix)
		if !ok {
			continue
		}
		other, err := e.connect(ctx, e.at(node.Address))
		if err != nil {
			return nil, err
		}
		measured, err := trial{client, cache, other, prefix, key}.run(ctx)
		other.Close()
		if err != nil {
			return nil, fmt.Errorf("on %s, %w", node.Address, err)
		}
		lags = append(lags, measured...)
	}
	if len(lags) == 0 {
		return nil, errors.New("no primary owns the slot of a key: assign all slots with redis-cli --cluster fix")
	}
	return lags, nil
}

// A trial writes one key through the library and through another client, and checks what the library reads.
type trial struct {
	client      *nearcache.Client
	cache       *nearcache.Cache[string]
	other       rueidis.Client
	prefix, key string
}

// A trial times mostSamples writes. On a slow server it stops after sampleTime, but not before leastSamples writes, so
// that one stall cannot decide the median.
const (
	leastSamples, mostSamples = 5, 20
	sampleTime                = 2 * time.Second
)

func (t trial) run(ctx context.Context) (lags []time.Duration, err error) {
	if err := t.cache.Set(ctx, t.key, "set"); err != nil {
		return nil, fmt.Errorf("Set fails, and loaded values would not be stored: %w", err)
	}
	if err := t.expect(ctx, "set"); err != nil {
		return nil, err
	}
	for began := time.Now(); len(lags) < leastSamples || len(lags) < mostSamples && time.Since(began) < sampleTime; {
		sent, value := time.Now(), strconv.Itoa(len(lags))
		if err := do(ctx, t.other, "SET", t.prefix+t.key, value, "EX", "60").Error(); err != nil {
			return nil, fmt.Errorf("SET fails: %w", err)
		}
		if err := t.expect(ctx, value); err != nil {
			return nil, err
		}
		lags = append(lags, time.Since(sent))
	}
	if err := t.cache.Delete(ctx, t.key); err != nil {
		return nil, fmt.Errorf("Delete fails: %w", err) //nolint:staticcheck // Delete names a method
	}
	return lags, nil
}

// expect reads the key after a fence. L1 holds the previous value, so the read is correct only if the invalidation has arrived.
func (t trial) expect(ctx context.Context, want string) error {
	if err := t.client.Fence(ctx); err != nil {
		return fmt.Errorf("the tracking connection fails: %w", err)
	}
	got, err := t.cache.Get(ctx, t.key)
	switch {
	case err != nil:
		return fmt.Errorf("a read fails: %w", err)
	case got != want:
		return errors.New("a read returns an overwritten value, because its invalidation was lost: connect to the server without the proxy")
	}
	return nil
}

// openQuietly opens a client that logs nothing, because doctor reports its findings itself.
func openQuietly(ctx context.Context, options nearcache.Options) (*nearcache.Client, error) {
	options.Logger = slog.New(slog.DiscardHandler)
	return nearcache.Open(ctx, options)
}
