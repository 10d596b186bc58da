package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// A bystander is another program's key. No call names it, so only the server itself may lose it.
type bystander struct {
	key     string
	expires bool
}

// The mirror's prefix has no bystander, because the mirror would list it.
var bystanderKeys = func() (all []bystander) {
	prefixes := []string{plain.prefix(), expiring.prefix(), sourced.prefix(), tagged.prefix(), keySpace, "beside:"}
	for _, prefix := range prefixes {
		all = append(all, bystander{prefix + "42:cart", false}, bystander{prefix + "session", true})
	}
	return all
}()

const bystanderValue = "the only copy"

// bystanders plants and checks those keys.
type bystanders struct {
	redis  rueidis.Client
	harmed atomic.Uint64
}

func (b *bystanders) plant(ctx context.Context) error {
	for _, k := range bystanderKeys {
		args := []string{bystanderValue}
		if k.expires {
			args = append(args, "EX", "86400")
		}
		if err := rig.Retry(ctx, func() error {
			return b.redis.Do(ctx, b.redis.B().Arbitrary("SET").Keys(k.key).Args(args...).Build()).Error()
		}); err != nil {
			return fmt.Errorf("chaos: plant %q: %w", k.key, err)
		}
	}
	return nil
}

// check counts the keys that have lost their value, or have gained or lost a TTL. It then plants all again.
func (b *bystanders) check(ctx context.Context) error {
	for _, k := range bystanderKeys {
		var value string
		var ttl int64
		if err := rig.Retry(ctx, func() (err error) {
			value, err = b.redis.Do(ctx, b.redis.B().Get().Key(k.key).Build()).ToString()
			if err == nil || rueidis.IsRedisNil(err) {
				ttl, err = b.redis.Do(ctx, b.redis.B().Pttl().Key(k.key).Build()).AsInt64()
			}
			return err
		}); err != nil {
			return fmt.Errorf("chaos: read %q: %w", k.key, err)
		}
		if expires := ttl > 0; value != bystanderValue || expires != k.expires {
			b.harmed.Add(1)
			fmt.Printf("no call has named the key %q, and it holds %q with a PTTL of %d\n", k.key, value, ttl)
		}
	}
	return b.plant(ctx)
}

// summary is a line of the table of violations.
func (b *bystanders) summary() string {
	return fmt.Sprintf("  %-20v %d\n", "bystander harmed", b.harmed.Load())
}

// lossy wraps a fault in which the server loses keys. It checks the bystanders before, and plants them afterwards.
func lossy(do fault) fault {
	return func(ctx context.Context, f *fleet, e event) (func(context.Context) error, error) {
		if err := f.bystanders.check(ctx); err != nil {
			return nil, err
		}
		heal, err := do(ctx, f, e)
		if heal == nil {
			return nil, err
		}
		return func(ctx context.Context) error { return errors.Join(heal(ctx), f.bystanders.plant(ctx)) }, err
	}
}

// unqueueableKey has more bytes than the queue of pending invalidations holds.
var unqueueableKey = sync.OnceValue(func() string { return sourced.prefix() + strings.Repeat("x", 64<<20) })

// overflowQueue kills the server, and lets a node invalidate many keys, of which one does not fit into its queue.
func overflowQueue(ctx context.Context, f *fleet, e event) (func(context.Context) error, error) {
	f.primary().Kill()
	keys := make([]string, 12_000)
	for i := range keys {
		keys[i] = sourced.prefix() + "unused:" + strconv.Itoa(i)
	}
	client := f.nodes[e.Node%len(f.nodes)].client
	lostBefore := client.Stats().Undelivered.Lost
	_ = client.Invalidate(ctx, keys...) // both calls are meant to fail
	_ = client.Invalidate(ctx, unqueueableKey())

	restart := func(ctx context.Context) error { return f.started(ctx, f.primary().Restart(ctx)) }
	if client.Stats().Undelivered.Lost == lostBefore {
		return restart, errors.New("the queue has not overflowed")
	}
	return restart, nil
}
