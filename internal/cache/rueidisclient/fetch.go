package rueidisclient

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/rueidismsg"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// A wanted is a DoCache that L1 did not answer.
type wanted struct {
	parts []string // the caller's, which nobody changes
	at    int      // of the key
	ttl   time.Duration
	index int // among the results

	miss     *dropin.Miss   // nil if L1 does not cache the command
	flight   *replyFlight   // nil if nobody can join
	elements []*dropin.Miss // of MGET, instead of miss
	unsure   bool           // the watermark is too old for the reader, so the server must confirm that it is a primary

	result rueidis.RedisResult
	shard  *localcache.Shard // of the server that replied: see servers.Server.ShardFor
}

// build makes a command, anew for each attempt: rueidis reuses the memory of a command that was answered. The caller's command is never sent. It may be in use
// elsewhere, and one of ToStaticTTL crashes a connection that has no cache.
func (r *Client) build(parts []string, at int) rueidis.Completed {
	return r.B().Arbitrary(parts[:at]...).Keys(parts[at]).Args(parts[at+1:]...).ReadOnly()
}

// appendQuestions appends the commands that precede misses. A miss may be nil.
func (r *Client) appendQuestions(commands rueidis.Commands, misses ...*dropin.Miss) rueidis.Commands {
	for _, m := range misses {
		if m != nil && m.Fills {
			commands = append(commands, r.B().Pttl().Key(m.Key).Build())
			for _, q := range m.Questions {
				commands = append(commands, r.build(q.Parts, q.KeyAt))
			}
		}
	}
	return commands
}

// takeAnswers gives misses the results of appendQuestions, and returns the remaining results.
func takeAnswers(results []rueidis.RedisResult, misses ...*dropin.Miss) []rueidis.RedisResult {
	for _, m := range misses {
		if m != nil && m.Fills {
			m.PTTL, m.PTTLErr = results[0].ToInt64()
			for i := range m.Questions {
				q := &m.Questions[i]
				if q.Answer, q.Err = results[1+i].ToAny(); rueidis.IsRedisNil(q.Err) {
					q.Err = nil
				}
			}
			results = results[1+len(m.Questions):]
		}
	}
	return results
}

// send makes one round trip to s for some of the reads, and reports whether s has answered. After a redirection, the cluster's client repeats the round trip.
func (r *Client) send(ctx context.Context, s *servers.Server, all []wanted, some []int) (direct bool) {
	for attempt, redis := range []rueidis.Client{s.Send.Redis, r.Client} {
		commands := make(rueidis.Commands, 0, 2*len(some))
		for _, i := range some {
			w := &all[i]
			commands = append(r.appendQuestions(r.appendQuestions(commands, w.miss), w.elements...), r.build(w.parts, w.at))
		}
		results := redis.DoMulti(ctx, commands...)
		rest := results
		for _, i := range some {
			rest = takeAnswers(takeAnswers(rest, all[i].miss), all[i].elements...)
			all[i].result, rest = rest[0], rest[1:]
		}
		if !slices.ContainsFunc(results, func(result rueidis.RedisResult) bool { return s.Send.Redirects(result.Error()) }) {
			return attempt == 0
		}
	}
	return false
}

// ask sets the result of each read. It asks the owners of the keys in parallel, each in as few round trips as the size allows.
func (r *Client) ask(ctx context.Context, all []wanted) {
	if slices.ContainsFunc(all, func(w wanted) bool { return w.unsure }) {
		ctx = conn.FromPrimary(ctx)
	}
	keys := lists.Map(all, func(w wanted) string { return w.parts[w.at] })
	pendingErrs := r.replies.SendPending(ctx, keys)
	_ = servers.Split(keys, r.config.Servers.Owners(keys), func(s *servers.Server, some []int, _ []string) error {
		failure := pendingErrs
		for len(some) > 0 && failure == nil {
			part := some[:min(len(some), s.Send.Batches.Keys(&r.itemSize))]
			some = some[len(part):]
			began, bytes := localcache.Now(), int64(len(part))*send.KeyBytes
			direct := r.send(ctx, s, all, part)
			for _, i := range part {
				all[i].shard = s.ShardFor(keys[i], direct)
				if message, err := all[i].result.ToMessage(); err == nil {
					bytes += int64(message.CacheSize())
				}
				failure = cmp.Or(failure, all[i].result.NonRedisError())
			}
			if failure == nil {
				s.Send.Batches.Record(&r.itemSize, len(part), bytes, began)
			}
		}
		for _, i := range some { // nothing more is sent after an error
			all[i].result = rueidis.NewErrorResult(failure)
		}
		return nil
	})
}

// fetch sends reads to Redis, sets their results and finishes them.
func (r *Client) fetch(ctx context.Context, all []wanted) {
	first, operation := &all[0], "PIPELINE"
	if len(all) == 1 {
		operation = first.parts[0]
	}
	spanned, span := r.config.Servers.Telemetry.StartRedis(ctx, operation, r.config.Servers.Of("", first.parts[first.at]).Send.Name, len(all))
	r.ask(spanned, all)
	var failure error
	if len(all) == 1 {
		failure = first.result.Error()
	}
	for i := range all {
		w := &all[i]
		failure = cmp.Or(failure, w.result.NonRedisError())
		if w.miss == nil {
			var effects dropin.Effects
			r.replies.AddEffects(&effects, w.parts, true)
			r.replies.After(&effects)
		} else {
			r.deliver(ctx, w)
		}
		r.finish(w)
	}
	span.End(failure)
}

// deliver passes the result of a miss to L1 and to the other readers of its flight.
func (r *Client) deliver(ctx context.Context, w *wanted) {
	shared := flightResult{err: w.result.NonRedisError(), answered: true}
	switch message, err := w.result.ToMessage(); {
	case shared.err != nil:
		shared.answered = !send.Expired(ctx)
	case reply.IsBusy(err) || reply.Is(err, reply.TryAgain, reply.ClusterDown, reply.MasterDown):
		shared.message = message // no wasted fill: otherwise each retry would keep the key out of L1 for longer
	default:
		held := r.deliverMessage(w.miss, &message, err, w.shard, r.replies.Stamp())
		w.result, shared.message = rueidis.NewResult(message, nil), message
		if held != nil {
			shared.message = held.Message()
		}
	}
	if f := w.flight; f != nil {
		f.Data.message, f.Data.err, f.Data.answered = shared.message, shared.err, shared.answered
	}
}

// deliverMessage is Cache.Deliver for a message and its error. It writes the expiry into the message, for CacheTTL.
func (r *Client) deliverMessage(m *dropin.Miss, message *rueidis.RedisMessage, err error, shard *localcache.Shard, moment int64) *dropin.CachedReply {
	var received *dropin.Reply
	if keepable(err) {
		received = &dropin.Reply{Message: message, Shard: shard}
	}
	deadline, held := r.replies.Deliver(m, received, moment)
	if deadline != 0 {
		rueidismsg.SetExpiry(message, unixMilli(deadline))
	}
	return held
}

// keepable reports whether a reply says something about its key. Other errors are about the command or the server.
func keepable(err error) bool { return !reply.IsError(err) || reply.Is(err, reply.WrongType) }
