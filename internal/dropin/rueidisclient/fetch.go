package rueidisclient

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/dropin"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/internal/wire/conn"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/rueidismsg"
	"github.com/go-nearcache/nearcache/localcache"
)

// A remoteRead is a DoCache that L1 did not answer.
type remoteRead struct {
	parts []string // the caller's command; read-only
	at    int      // the index of the key in parts
	ttl   time.Duration
	index int // the read's position in the call's results

	miss       *dropin.Miss   // nil for MGET, and if L1 does not cache the command
	flight     *replyFlight   // nil if other readers cannot share this read
	elements   []*dropin.Miss // for MGET, one miss for each key, instead of miss
	checksRole bool           // tracking is too far behind, so the server must confirm that it is a primary

	result rueidis.RedisResult
	shard  *localcache.Shard // L1's shard for the server that replied: see servers.Server.ShardFor
}

func (read *remoteRead) key() string { return read.parts[read.at] }

// build creates a new command for each attempt, because rueidis recycles a command after its reply. The caller's own
// command is never sent: other goroutines may be using it, and a command with ToStaticTTL crashes a connection that has
// no cache.
func (r *Client) build(parts []string, at int) rueidis.Completed {
	return r.B().Arbitrary(parts[:at]...).Keys(parts[at]).Args(parts[at+1:]...).ReadOnly()
}

// appendQuestions appends the commands that tell when a reply expires, for each miss whose reply L1 will cache. These
// are PTTL and the miss's Questions, such as HPTTL. A miss may be nil.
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

// takeAnswers passes the results of the commands from appendQuestions to their misses. It returns the remaining
// results.
func takeAnswers(results []rueidis.RedisResult, misses ...*dropin.Miss) []rueidis.RedisResult {
	for _, m := range misses {
		if m != nil && m.Fills {
			m.PTTL, m.PTTLErr = results[0].ToInt64()
			for i := range m.Questions {
				q := &m.Questions[i]
				q.Answer, q.Err = results[1+i].ToAny()
				if rueidis.IsRedisNil(q.Err) {
					q.Err = nil
				}
			}
			results = results[1+len(m.Questions):]
		}
	}
	return results
}

// send sends the reads all[i], for each i in some, to s. It reports whether s itself has answered. After a redirection
// such as MOVED, the client for the whole deployment repeats the round trip.
func (r *Client) send(ctx context.Context, s *servers.Server, all []remoteRead, some []int) (direct bool) {
	results := r.roundTrip(ctx, s.Send.Redis, all, some)
	s.Send.Unanswered.Record(results[0].NonRedisError() == nil)
	redirected := func(result rueidis.RedisResult) bool { return s.Send.Redirects(result.Error()) }
	if !slices.ContainsFunc(results, redirected) {
		return true
	}
	r.roundTrip(ctx, r.Client, all, some)
	return false
}

// roundTrip sends reads in one pipeline, each after its TTL commands (see appendQuestions), and sets their results. It
// returns the results of all commands in the pipeline.
func (r *Client) roundTrip(
	ctx context.Context, redis rueidis.Client, all []remoteRead, some []int,
) []rueidis.RedisResult {
	commands := make(rueidis.Commands, 0, 2*len(some))
	for _, i := range some {
		read := &all[i]
		commands = r.appendQuestions(commands, read.miss)
		commands = r.appendQuestions(commands, read.elements...)
		commands = append(commands, r.build(read.parts, read.at))
	}
	results := redis.DoMulti(ctx, commands...)
	rest := results
	for _, i := range some {
		read := &all[i]
		rest = takeAnswers(rest, read.miss)
		rest = takeAnswers(rest, read.elements...)
		read.result, rest = rest[0], rest[1:]
	}
	return results
}

// askOwners sends each read to the server that owns its key, and sets the read's result. It asks the servers in
// parallel.
func (r *Client) askOwners(ctx context.Context, all []remoteRead) {
	if slices.ContainsFunc(all, func(read remoteRead) bool { return read.checksRole }) {
		ctx = conn.FromPrimary(ctx)
	}
	keys := lists.Map(all, func(read remoteRead) string { return read.key() })
	pendingErr := r.replies.SendPending(ctx, keys)
	_ = servers.Split(keys, r.servers.Owners(keys), func(s *servers.Server, some []int, _ []string) error {
		if pendingErr != nil {
			for _, i := range some {
				all[i].result = rueidis.NewErrorResult(pendingErr)
			}
			return nil
		}
		direct := r.send(ctx, s, all, some)
		for _, i := range some {
			all[i].shard = s.ShardFor(all[i].key(), direct)
		}
		return nil
	})
}

// fetch sends reads to Redis, sets their results, passes the cacheable replies to L1, and wakes the readers that share
// them.
func (r *Client) fetch(ctx context.Context, all []remoteRead) {
	first, operation := &all[0], "PIPELINE"
	if len(all) == 1 {
		operation = first.parts[0]
	}
	owner := r.servers.Of("", first.key())
	spanned, span := r.servers.Telemetry.StartRedis(ctx, operation, owner.Send.Name, len(all))
	r.askOwners(spanned, all)
	var failure, errorReply error
	for i := range all {
		read := &all[i]
		failure = cmp.Or(failure, read.result.NonRedisError())
		errorReply = reply.FirstError(errorReply, read.result.Error())
		if read.miss == nil {
			var effects dropin.Effects
			r.replies.AddEffects(&effects, read.parts, true)
			r.replies.After(&effects)
		} else {
			r.deliver(ctx, read)
		}
		r.finish(read)
	}
	span.End(cmp.Or(failure, errorReply))
}

// deliver passes the result of a miss to L1, and to the readers that share its round trip.
func (r *Client) deliver(ctx context.Context, read *remoteRead) {
	shared := flightResult{err: read.result.NonRedisError(), answered: true}
	switch message, err := read.result.ToMessage(); {
	case shared.err != nil:
		shared.answered = !send.Expired(ctx)
	case reply.IsBusy(err) || reply.Is(err, reply.TryAgain, reply.ClusterDown, reply.MasterDown):
		shared.message = message // not passed to L1, where each retry would count as a wasted fill
	default:
		held := r.deliverMessage(read.miss, &message, err, read.shard, r.replies.Stamp())
		read.result, shared.message = rueidis.NewResult(message, nil), message
		if held != nil {
			shared.message = *held.Message()
		}
	}
	if f := read.flight; f != nil {
		f.message, f.err, f.answered = shared.message, shared.err, shared.answered
	}
}

// deliverMessage offers the reply to a miss to L1, and returns the cached reply or nil: see dropin.Cache.Deliver. It
// writes the expiry into the message, so that the caller's CacheTTL works as with rueidis.
func (r *Client) deliverMessage(
	m *dropin.Miss, message *rueidis.RedisMessage, err error, shard *localcache.Shard, moment int64,
) *dropin.CachedReply {
	var received *dropin.Reply
	if describesKey(err) {
		received = &dropin.Reply{Message: message, Shard: shard}
	}
	deadline, held := r.replies.Deliver(m, received, moment)
	if deadline != 0 {
		rueidismsg.SetExpiry(message, unixMilli(deadline))
	}
	return held
}

// describesKey reports whether a reply with this error, which may be nil, can be cached. A value, nil and WRONGTYPE
// describe the key. Other errors describe the command or the server.
func describesKey(err error) bool { return !reply.IsError(err) || reply.Is(err, reply.WrongType) }
