package servers

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/localcache"
)

// Owners returns the server that owns each key.
func (p *Pool) Owners(keys []string) []*Server {
	return lists.Map(keys, func(key string) *Server { return p.Of("", key) })
}

// Split calls do for each server, for all servers at once, with the keys to ask that server for and their places among all keys. It leaves out keys whose
// server is nil, and returns the errors joined.
func Split(keys []string, servers []*Server, do func(s *Server, places []int, keys []string) error) error {
	if len(servers) > 0 && servers[0] != nil && !slices.ContainsFunc(servers, func(s *Server) bool { return s != servers[0] }) { // outside a cluster always
		all := make([]int, len(servers))
		for i := range all {
			all[i] = i
		}
		return do(servers[0], all, keys)
	}
	byServer := make(map[*Server][]int, 1)
	for i, s := range servers {
		if s != nil {
			byServer[s] = append(byServer[s], i)
		}
	}
	return InParallel(slices.Collect(maps.Keys(byServer)), func(s *Server) error {
		return do(s, byServer[s], lists.Pick(keys, byServer[s]))
	})
}

// redacted takes secrets out of the errors of results: see secret.Keeper.
func (p *Pool) redacted(results []rueidis.RedisResult) []rueidis.RedisResult {
	for i, result := range results {
		if err := result.Error(); p.Secrets.In(err) {
			results[i] = rueidis.NewErrorResult(p.Secrets.Redact(err))
		}
	}
	return results
}

// Redirects reports whether an error says that the command has to go to another server. If the topology may have changed, Redirects has it asked for.
func (s *Server) Redirects(err error) bool {
	if err == nil || s.pool.primaries == nil {
		return false
	}
	if conn.ReadOnly(err) || conn.Misdirected(err) {
		s.pool.watch.kicked.Give()
		return true
	}
	reply, ok := rueidis.IsRedisErr(err)
	if !ok {
		return false
	}
	if _, moved := reply.IsMoved(); moved {
		s.pool.watch.kicked.Give()
		return true
	}
	_, asks := reply.IsAsk()
	return asks
}

// Once sends one command to a server, within RemoteTimeout. The server may answer that another one has to be asked, and has not carried out the command then.
// So the client that finds the right server sends it again, and direct is false.
func (s *Server) Once(ctx context.Context, operation string, do func(context.Context, rueidis.Client) error) (direct bool, err error) {
	direct = true
	err = s.Asking(ctx, operation, 1, func(ctx context.Context) error {
		err := do(ctx, s.Redis)
		if s.Redirects(err) {
			direct = false
			err = do(ctx, s.pool.Client)
		}
		return err
	})
	if !IsNetworkError(err) {
		s.wrote()
	} else if !Expired(ctx) {
		s.slowUntil.Store(int64(localcache.Now().Add(s.pool.RemoteTimeout)))
	}
	return direct, err
}

// ErrPaused is why nobody asks a server that has just not answered.
var ErrPaused = errors.New("nearcache: Redis did not reply a moment ago")

// Paused returns an error while nobody should ask the server. The first caller after the pause asks. If that fails, the pause begins anew.
func (s *Server) Paused() error {
	until := s.downUntil.Load()
	if until == 0 {
		return nil
	}
	now := localcache.Now()
	if int64(now) < until || !s.downUntil.CompareAndSwap(until, int64(now.Add(s.pool.RemoteTimeout))) {
		return ErrPaused
	}
	return nil
}

// Untroubled reports whether the server is a tracked primary that has answered and refused nothing lately. Unlike Paused and Refuses, it uses up no attempt.
func (s *Server) Untroubled() bool {
	return s.Redis != nil && s.Primary == nil && s.Shard.Live() && !s.Degraded() && s.downUntil.Load() == 0 && !s.refusals.some.Load() &&
		localcache.Now() >= localcache.Instant(s.slowUntil.Load())
}

// Trouble returns why no connection can be made for reads and writes, or nil.
func (s *Server) Trouble() error { return s.guard.DialFailure() }

// AnswersReads reports whether the server answered the last reads. A live link also ends a pause that no read has ended.
func (s *Server) AnswersReads() bool {
	return s.guard.DialFailure() == nil && (s.downUntil.Load() == 0 || !s.Away()) &&
		!slices.ContainsFunc(s.Standing(), func(r Refusal) bool { return r.What == Reads })
}

// IsNetworkError reports whether an error came from the way to the server, and not from the server.
func IsNetworkError(err error) bool {
	return err != nil && !rueidis.IsRedisNil(err) && !IsReply(err)
}

// IsReply reports whether the server itself has said that something failed. The error may be wrapped.
func IsReply(err error) bool {
	reply, ok := errors.AsType[*rueidis.RedisError](err)
	return ok && !reply.IsNil()
}

// Expired reports whether a caller has no time left. A connection may notice the deadline a moment before the context does. A failure after that is a failure
// for that caller alone.
func Expired(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ctx.Err() != nil || ok && !time.Now().Before(deadline)
}

// FirstError returns the first error that is more than the nil reply of Redis.
func FirstError(errs ...error) error {
	for _, err := range errs {
		if err != nil && !rueidis.IsRedisNil(err) {
			return err
		}
	}
	return nil
}

// Set writes a value. It does not try again: after a failure nobody knows whether the write was carried out, and a second attempt might undo a later write of
// another node.
func (s *Server) Set(ctx context.Context, key string, data []byte, ttl time.Duration) (direct bool, err error) {
	return s.Once(ctx, "SET", func(ctx context.Context, redis rueidis.Client) error {
		return s.Patient(redis).Do(ctx, redis.B().Set().Key(key).Value(rueidis.BinaryString(data)).Px(ttl).Build()).Error()
	})
}

// Delete deletes keys, all of which the server owns.
func (s *Server) Delete(ctx context.Context, keys []string) error {
	apart := !s.gathers() && s.BeginApart(ctx)
	if apart {
		defer s.EndApart()
	}
	_, err := s.Once(ctx, "DEL", func(ctx context.Context, redis rueidis.Client) error {
		return s.del(ctx, redis, apart && redis == s.Redis, keys...)
	})
	return err
}

func (s *Server) del(ctx context.Context, redis rueidis.Client, apart bool, keys ...string) error {
	if apart {
		return s.Patient(redis).Do(ctx, redis.B().Arbitrary("DEL").Args(keys...).Blocking()).Error()
	}
	if gatherer := s.Gathering(redis); gatherer != redis {
		// The gatherer does not wait for a new primary. After these errors nothing was executed.
		if err := gatherer.Do(ctx, redis.B().Del().Key(keys...).Build()).Error(); !conn.Misdirected(err) && !conn.ReadOnly(err) {
			return err
		}
	}
	return s.Patient(redis).Do(ctx, redis.B().Del().Key(keys...).Build()).Error()
}

const (
	near   = time.Millisecond      // how far away a server may be that answers in a moment
	moment = 10 * time.Millisecond // how late somebody may leave whose context has ended
)

// DeleteNow deletes a key on the caller's own goroutine, which may be late by a moment if ctx ends. To hand the command to another goroutine would take half as long again as the
// command does. After false, the key may be there or not, and the caller has to delete the key in another way.
func (s *Server) DeleteNow(ctx context.Context, key string) (ok bool) {
	status := s.Status()
	if !status.Live || status.RoundTrip > near || localcache.Now() < localcache.Instant(s.slowUntil.Load()) {
		return false
	}
	if s.gathers() || !s.BeginApart(ctx) { // a gathered DEL outlasts its caller, and could remove the caller's next write
		return false
	}
	defer s.EndApart()
	brief := limited(context.WithoutCancel(ctx), moment)
	defer brief.end()
	err := s.Asking(brief, "DEL", 1, func(brief context.Context) error { return s.del(brief, s.Redis, true, key) })
	if IsNetworkError(err) { // the connection is lost, and a slow server must not cost one each time
		s.slowUntil.Store(int64(localcache.Now().Add(s.pool.RemoteTimeout)))
	}
	return err == nil
}

// Values returns what the keys hold, and which values came from the server itself. A value is nil if the key holds nothing, or no string.
func (s *Server) Values(ctx context.Context, keys []string, alone bool) (values []*rueidis.RedisMessage, direct []bool, err error) {
	if !alone && s.BeginApart(ctx) {
		defer s.EndApart()
		alone = true
	}
	values = make([]*rueidis.RedisMessage, len(keys))
	if !s.pool.Slotted() {
		var messages []rueidis.RedisMessage
		err := s.try(ctx, "MGET", 1, func(ctx context.Context) (err error) {
			var command rueidis.Completed
			if b := s.Redis.B(); alone && s.hasApart() {
				command, alone = b.Arbitrary("MGET").Args(keys...).Blocking(), false // see ask
			} else {
				command = b.Mget().Key(keys...).Build()
			}
			messages, err = s.doMulti(ctx, s.Redis, command)[0].ToArray()
			return err
		})
		if err == nil && len(messages) != len(keys) {
			err = errors.New("nearcache: MGET answered with another number of values than it was asked for")
		}
		if err != nil {
			return nil, nil, err
		}
		for i := range messages {
			if !messages[i].IsNil() {
				values[i] = &messages[i]
			}
		}
		return values, slices.Repeat([]bool{true}, len(keys)), nil
	}
	// The keys are in many slots, and a command may have keys of one slot only.
	get := func(redis rueidis.Client, i int) rueidis.Completed { return redis.B().Get().Key(keys[i]).Build() }
	commands := make(rueidis.Commands, len(keys))
	for i := range keys {
		commands[i] = get(s.Redis, i)
	}
	results, direct, err := s.together(ctx, s.Redis, "PIPELINE GET", commands, alone, get)
	if err != nil {
		return nil, nil, err
	}
	for i, result := range results {
		message, err := result.ToMessage()
		switch reply, ok := rueidis.IsRedisErr(err); {
		case err == nil:
			values[i] = &message
		case rueidis.IsRedisNil(err), ok && strings.HasPrefix(reply.Error(), "WRONGTYPE"):
		default:
			return nil, nil, err
		}
	}
	return values, direct, nil
}

// Each sends one command for each of n keys, in as few round trips as their size allows. The server owns all of the keys. A portion that fails costs its own
// keys alone. direct says which answers came from the server itself.
func (s *Server) Each(ctx context.Context, redis rueidis.Client, operation string, n int, command func(rueidis.Client, int) rueidis.Completed) (results []rueidis.RedisResult, direct []bool) {
	results, direct = make([]rueidis.RedisResult, n), make([]bool, n)
	var w Weight
	w.note(KeyBytes, 1)
	s.InPortions(ctx, n, &w, false, func(first, last int, alone bool) (sent int, bytes int64, err error) {
		size := s.portions.size()
		commands := make(rueidis.Commands, 0, last-first)
		for sent < last-first && (sent == 0 || bytes < size) {
			next := command(s.Redis, first+sent)
			bytes += bytesOf(next) + KeyBytes
			commands = append(commands, next)
			sent++
		}
		part, own, err := s.together(ctx, redis, operation, commands, alone || bytes > apartBytes, func(redis rueidis.Client, i int) rueidis.Completed {
			return command(redis, first+i)
		})
		copy(results[first:], part)
		copy(direct[first:], own)
		return sent, bytes, err
	}, func(first, last int, err error) {
		for i := first; i < last; i++ {
			results[i] = rueidis.NewErrorResult(err)
		}
	})
	return results, direct
}

// together sends commands to a server in one round trip. Commands for keys that turn out to have moved are made again by command, and go to the right server.
// Reads are repeated if the connection broke.
func (s *Server) together(ctx context.Context, redis rueidis.Client, operation string, commands rueidis.Commands, alone bool, command func(rueidis.Client, int) rueidis.Completed) (results []rueidis.RedisResult, direct []bool, err error) {
	direct = slices.Repeat([]bool{true}, len(commands))
	if !alone && redis == s.Redis && commands[0].IsReadOnly() && s.BeginApart(ctx) {
		defer s.EndApart()
		alone = true
	}
	ask, sent := s.try, false
	if slices.ContainsFunc(commands, func(c rueidis.Completed) bool { return !c.IsReadOnly() }) {
		ask = s.Asking
	}
	if alone {
		commands = s.apart(s.Redis, commands)
	}
	err = ask(ctx, operation, len(commands), func(ctx context.Context) error {
		if sent { // new commands, for a shared connection: see Server.ask
			commands = make(rueidis.Commands, len(commands)) // a call that its context has cut short may still read the old ones
			for i := range commands {
				commands[i] = command(s.Redis, i)
			}
		}
		sent = true
		results = s.pool.redacted(s.doMulti(ctx, redis, commands...))
		var moved []int
		var again rueidis.Commands
		for i, result := range results {
			err := result.Error()
			if IsNetworkError(err) {
				return err
			}
			if s.Redirects(err) {
				moved, again = append(moved, i), append(again, command(s.pool.Client, i))
			}
		}
		if len(moved) == 0 {
			return nil
		}
		for n, result := range s.pool.redacted(s.pool.Client.DoMulti(ctx, again...)) {
			if err := result.Error(); IsNetworkError(err) {
				return err
			}
			results[moved[n]], direct[moved[n]] = result, false
		}
		return nil
	})
	return results, direct, err
}
