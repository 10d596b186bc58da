package servers

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/localcache"
)

// Fetch reads a value and what is left of its life in one round trip. The two are not read at one instant, and need not be: a write between them is pushed,
// and the push ends the token that the reader took before.
func (s *Server) Fetch(ctx context.Context, key string) Answer {
	primary := conn.IsFromPrimary(ctx)
	if !primary && s.gathers() {
		return s.fetchAlone(ctx, fetching{key: key, gathered: true})
	}
	f := s.fetches.enter(key, primary)
	if f == nil {
		defer s.fetches.leave()
		return s.fetchAlone(ctx, fetching{key: key, apart: s.mayGoApart(ctx)})
	}
	span := s.pool.Telemetry.StartSharedRedis(ctx, "PIPELINE", s.Name, 2)
	select {
	case <-f.done:
		answer := f.Answer
		answer.Err = s.pool.Secrets.Redact(answer.Err)
		span.End(answer.Err)
		*f = fetching{done: f.done}
		s.fetches.spare.Put(f)
		return answer
	case <-ctx.Done():
		span.End(ctx.Err())
		return Answer{Err: ctx.Err()}
	}
}

func (s *Server) fetchAlone(ctx context.Context, f fetching) Answer {
	if err := s.send(ctx, []*fetching{&f}); err != nil {
		f.Err = err
	}
	f.Err = s.pool.Secrets.Redact(f.Err)
	return f.Answer
}

// mayGoApart reports whether a command may have a connection to itself. There rueidis writes and reads on the goroutine of the caller, which takes half the
// time of a shared connection. But the connection is closed when the time of the caller is over. So a caller with little time shares a connection: otherwise a
// slow server would be connected to again for each of its readers. There must also be such connections, and a new one must be possible.
func (s *Server) mayGoApart(ctx context.Context) bool {
	deadline, limited := ctx.Deadline()
	hurried := limited && time.Until(deadline) <= s.pool.RemoteTimeout/10
	return !hurried && s.Primary == nil && s.hasApart() && s.guard.DialFailure() == nil
}

// hasApart reports whether a command can have a connection to itself at all. If the user has bounded the number of such connections, the user's blocking commands may have taken
// them all. And the client of a whole cluster finds a server by the slot of the key, which a command for such a connection does not say.
func (s *Server) hasApart() bool { return s.pool.Redis.BlockingPoolSize == 0 && s != s.pool.unowned }

// BeginApart is mayGoApart for a portion that needs no connection to itself, and is only faster there. Few portions at a time have one, since the connections stay. After
// true, the caller calls EndApart.
func (s *Server) BeginApart(ctx context.Context) bool {
	if !s.mayGoApart(ctx) {
		return false
	}
	if s.apartNow.Add(1) > roundTripsAtOnce {
		s.EndApart()
		return false
	}
	return true
}

// EndApart ends what BeginApart has begun.
func (s *Server) EndApart() { s.apartNow.Add(-1) }

func (s *Server) sendTogether(batch []*fetching) {
	ctx := context.Background()
	if slices.ContainsFunc(batch, func(f *fetching) bool { return f.primary }) {
		ctx = conn.FromPrimary(ctx)
	}
	deliver(batch, s.send(ctx, batch))
}

// send makes one round trip for all fetches of a batch, and another one for keys that turn out to have moved. Its error is that of all fetches.
func (s *Server) send(ctx context.Context, batch []*fetching) error {
	return s.try(ctx, "PIPELINE", 2*len(batch), func(ctx context.Context) error {
		if err := s.ask(ctx, batch); err != nil {
			return err
		}
		var moved []*fetching
		for _, f := range batch {
			if f.Elsewhere = s.Redirects(f.Err); f.Elsewhere {
				moved = append(moved, f)
			}
		}
		if len(moved) > 0 {
			if err := s.askEach(ctx, s.pool.Client, moved); err != nil {
				return err
			}
		}
		if len(batch) == 1 {
			return batch[0].Err
		}
		return nil // an error of one command is its reader's
	})
}

// ask makes a round trip for a batch. Its error is one of the network.
func (s *Server) ask(ctx context.Context, batch []*fetching) error {
	redis := s.Redis
	if batch[0].gathered {
		redis = &s.gatherer
	}
	if batch[0].apart {
		batch[0].apart = false // a second try shares one: of those that nobody used for a while, all may be broken
		return s.askApart(ctx, batch[0])
	}
	if len(batch) == 1 || s.pool.Slotted() { // where the keys of a command must be of one slot
		return s.askEach(ctx, redis, batch)
	}
	began := localcache.Now()
	keys := make([]string, len(batch))
	for i, f := range batch {
		keys[i] = f.key
	}
	commands := make(rueidis.Commands, 0, 1+len(batch))
	commands = append(commands, redis.B().Mget().Key(keys...).Build())
	for _, key := range keys {
		commands = append(commands, redis.B().Arbitrary("PTTL").Args(key).Build()) // Args, because Keys hashes the key for its slot
	}
	results := s.doMulti(ctx, redis, commands...)
	values, err := results[0].ToArray()
	switch {
	case IsNetworkError(err):
		return err
	case err != nil || len(values) != len(batch): // for the sake of one key, maybe, to which the user has no right
		return s.askEach(ctx, redis, batch)
	}
	for i, f := range batch {
		f.Value, f.Began = values[i], began
		if f.PTTL, f.Err = results[1+i].AsInt64(); IsNetworkError(f.Err) {
			return f.Err
		}
	}
	return nil
}

// askEach is ask with a GET for each value, in place of one MGET.
func (s *Server) askEach(ctx context.Context, redis rueidis.Client, batch []*fetching) error {
	began := localcache.Now()
	commands := make(rueidis.Commands, 0, 2*len(batch))
	for _, f := range batch {
		commands = append(commands, redis.B().Get().Key(f.key).Build(), redis.B().Pttl().Key(f.key).Build())
	}
	results := s.doMulti(ctx, redis, commands...)
	for i, f := range batch {
		if err := f.take(results[2*i:], began); err != nil {
			return err
		}
	}
	return nil
}

// askApart is askEach for one key, on a connection that nobody shares. Almost every miss of a reader that is alone comes here.
func (s *Server) askApart(ctx context.Context, f *fetching) error {
	began, b := localcache.Now(), s.Redis.B()
	// Args, because Keys hashes the key for its slot
	return f.take(s.doMulti(ctx, s.Redis, b.Arbitrary("GET").Args(f.key).Blocking(), b.Arbitrary("PTTL").Args(f.key).Build()), began)
}

// take notes the answers to GET and PTTL. Its error is one that another server may not have.
func (f *fetching) take(results []rueidis.RedisResult, began localcache.Instant) error {
	var getErr, pttlErr error
	f.Value, getErr = results[0].ToMessage()
	f.PTTL, pttlErr = results[1].AsInt64()
	f.Began, f.Err = began, FirstError(getErr, pttlErr)
	if unanswered(f.Err) {
		return f.Err
	}
	return nil
}

// unanswered reports whether a read has failed for no fault of its own: on the way, or because it has met a replica that refuses reads.
func unanswered(err error) bool { return IsNetworkError(err) || conn.ReadOnly(err) }

// try is Asking for reads. It repeats them if the connection broke: a restart of the server breaks every idle connection.
func (s *Server) try(ctx context.Context, operation string, batch int, do func(context.Context) error) error {
	return s.Asking(ctx, operation, batch, func(ctx context.Context) error {
		return Repeat(ctx, func() error { return do(ctx) }, func(err error) bool {
			return unanswered(err) && s.Primary == nil && conn.Answer(err) == "" // a replica's primary is asked sooner
		})
	})
}

// Repeat calls do, and again after a failure that is worth it, up to three times. The pauses grow, because rueidis takes a moment to part with a connection
// that it has found broken.
func Repeat(ctx context.Context, do func() error, worth func(error) bool) error {
	err := do()
	for _, pause := range [...]time.Duration{0, time.Millisecond, 10 * time.Millisecond} {
		if err == nil || !worth(err) || background.Pause(ctx, pause) != nil {
			break
		}
		err = do()
	}
	return err
}

// Asking makes one round trip to a server, within RemoteTimeout.
func (s *Server) Asking(ctx context.Context, operation string, batch int, do func(context.Context) error) error {
	s.asking.Add(1)
	defer s.asking.Add(-1)
	if ctx.Done() != nil {
		ctx = conn.WithPromptCancel(ctx)
	}
	limit := limited(ctx, s.pool.RemoteTimeout)
	defer limit.end()
	bounded, span := s.pool.Telemetry.StartRedis(limit, operation, s.Name, batch)
	err := s.pool.Secrets.Redact(do(bounded))
	span.End(err)
	switch {
	case !IsNetworkError(err):
		s.reachable()
	case !Expired(ctx) && (s.Away() || s.guard.DialFailure() != nil):
		if !broke(err) {
			s.downUntil.Store(int64(localcache.Now().Add(s.pool.RemoteTimeout)))
		}
		s.pool.watch.kicked.Give()
	}
	switch {
	case rueidis.IsRedisNil(err):
		return nil
	case errors.Is(err, rueidis.ErrClosing) && s.pool.closed.Load():
		return errs.ErrClosed
	}
	return err
}

// broke reports whether an open connection has ended. Unlike a timeout or a failed dial, that says nothing about the next round trip, which gets another connection.
func broke(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return !conn.NotSent(err) && (errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || ok && op.Op != "dial" && !op.Timeout())
}
