package rueidisclient

import (
	"context"
	"fmt"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/dropin"
	"github.com/go-nearcache/nearcache/internal/wire/conn"
	"github.com/go-nearcache/nearcache/internal/wire/rueidismsg"
)

var errValueCount = fmt.Errorf("%.0wnearcache: MGET returned another number of values than it had keys", errFinal)

// readMultiKey is one attempt of DoCache for commands with several keys or none. MGET and JSON.MGET share their cached
// replies with GET and JSON.GET.
func (r *Client) readMultiKey(ctx context.Context, command rueidis.Cacheable, ttl time.Duration) rueidis.RedisResult {
	parts := command.Commands()
	each, keys := dropin.SplitMany(parts)
	q := r.replies.Query(ctx, -1)
	switch {
	case len(keys) == 0:
		r.replies.CountUncached(1)
		return r.doOnce(ctx, copyForRetry(r.B(), command))
	case !r.replies.OneSlot(keys):
		return r.mgetAcrossSlots(ctx, each, keys, ttl)
	}
	var misses []*dropin.Miss
	if ttl > 0 && r.replies.TracksAll(keys) {
		replies, err := r.replies.LookupMany(ctx, each, keys, &q)
		if err != nil {
			return rueidis.NewErrorResult(err)
		}
		if replies != nil {
			return cachedArray(replies)
		}
		misses = r.replies.BeginMany(each, keys, ttl)
	} else {
		r.replies.CountUncached(len(keys))
		defer r.replies.After(dropin.ReadOf(lists.Filter(keys, r.replies.Tracks)))
	}
	return r.mget(ctx, parts, keys, misses, &q)
}

// element turns a reply to GET into an element of MGET, which is nil for a key of another type.
func element(message rueidis.RedisMessage) rueidis.RedisMessage {
	if err := message.Error(); err != nil && !rueidis.IsRedisNil(err) {
		return rueidismsg.Null()
	}
	return message
}

// cachedArray is the result of an MGET that L1 answers.
func cachedArray(replies []*dropin.CachedReply) rueidis.RedisResult {
	return rueidis.NewResult(rueidismsg.Array(lists.Map(replies, cachedElement), true), nil)
}

func cachedElement(reply *dropin.CachedReply) rueidis.RedisMessage { return element(*reply.Message()) }

// mget sends one MGET for all keys, even if L1 holds some. MGET is atomic, so its values must not mix with cached ones.
// misses has one miss for each key, or is empty if the reply is not cacheable.
func (r *Client) mget(
	ctx context.Context, parts, keys []string, misses []*dropin.Miss, q *dropin.Query,
) rueidis.RedisResult {
	defer func() {
		for _, m := range misses {
			r.replies.End(m)
		}
	}()
	if err := r.replies.SendPending(ctx, keys); err != nil {
		return rueidis.NewErrorResult(err)
	}
	s := r.servers.Of("", keys[0])
	ctx, span := r.servers.Telemetry.StartRedis(ctx, parts[0], s.Send.Name, 1)
	if watermarkTooOld(s, q) {
		ctx = conn.FromPrimary(ctx)
	}
	whole := []remoteRead{{parts: parts, at: 1, elements: misses}}
	direct := r.send(ctx, s, whole, []int{0})
	result := whole[0].result
	span.End(result.Error())
	elements, err := result.ToArray()
	if err != nil {
		return result
	}
	if len(elements) != len(keys) {
		return rueidis.NewErrorResult(errValueCount)
	}
	moment := r.replies.Stamp()
	for i, m := range misses {
		r.deliverMessage(m, &elements[i], nil, s.ShardFor(m.Key, direct), moment)
	}
	return result
}

// mgetAcrossSlots answers an MGET that a cluster would refuse, with one command for each key.
func (r *Client) mgetAcrossSlots(ctx context.Context, each, keys []string, ttl time.Duration) rueidis.RedisResult {
	results, _ := r.readAll(ctx, lists.Map(keys, func(key string) rueidis.CacheableTTL {
		return rueidis.CT(rueidis.Cacheable(r.B().Arbitrary(each[0]).Keys(key).Args(each[2:]...).ReadOnly()), ttl)
	}))
	values, hit := make([]rueidis.RedisMessage, len(keys)), true
	for i, result := range results {
		message, err := result.ToMessage()
		if result.NonRedisError() != nil || !describesKey(err) {
			return result
		}
		values[i] = element(message)
		hit = hit && result.IsCacheHit()
	}
	return rueidis.NewResult(rueidismsg.Array(values, hit), nil)
}
