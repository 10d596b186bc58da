package servers

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/probe"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// A trial is one write and the wait for its push. Its context ends when there is nothing more to wait for.
type trial struct {
	context.Context
	cancel context.CancelCauseFunc
	key    string
	sent   localcache.Instant
	lag    atomic.Int64 // until the push; 0 if the trial has ended in another way
}

var errTrialEnded = errors.New("the trial has ended")

func (t *trial) ended() bool { return errors.Is(context.Cause(t), errTrialEnded) }

// trials holds the latest trial of one kind. It is kept after its end, so that a late push of its key is not taken for an invalidation.
type trials struct{ latest atomic.Pointer[trial] }

// begin starts a trial before its key is written. The caller defers end.
func (ts *trials) begin(ctx context.Context, key string) *trial {
	t := &trial{key: key, sent: localcache.Now()}
	t.Context, t.cancel = context.WithCancelCause(ctx)
	ts.latest.Store(t)
	return t
}

// pushed reports whether a push is that of the trial, and ends the trial then. The goroutine that reads the link calls it.
func (ts *trials) pushed(key string) bool {
	t := ts.latest.Load()
	if t == nil || t.key != key {
		return false
	}
	t.lag.CompareAndSwap(0, int64(max(localcache.Now().Sub(t.sent), 1)))
	t.cancel(errTrialEnded)
	return true
}

// end ends the trial without its push.
func (ts *trials) end() {
	if t := ts.latest.Load(); t != nil {
		t.cancel(errTrialEnded)
	}
}

// IsOwnKey reports whether a key is one that a node has written for itself.
func IsOwnKey(key string) bool {
	return strings.Contains(key, "nearcache:probe:") || strings.Contains(key, "nearcache:canary:") || strings.HasPrefix(key, beatKeys)
}

// ownKeyTries is enough to find a key of a server that owns one in a thousand slots.
const ownKeyTries = 20_000

// ownKey returns a new key that the server owns and nobody else has. It is "" if there seems to be no such key under the first prefix.
func (s *Server) ownKey(purpose string) string {
	for range ownKeyTries {
		if key := s.pool.Followed()[0] + "nearcache:" + purpose + ":" + rand.Text(); s.mayOwn(key) {
			return key
		}
	}
	return ""
}

// mayOwn reports whether the server owns a key, or its slots are not known.
func (s *Server) mayOwn(key string) bool {
	owns := s.owned()
	return owns == nil || owns.has(tracking.Slot(key))
}

// proveLink writes a key at the primary and waits until the server's link announces the write. A proxy may accept the command and push nothing, or lead two
// connections to two servers. A user without the right to write cannot prove anything, and does not need to.
func (s *Server) proveLink(ctx context.Context) error {
	primary, timeout := s, cmp.Or(s.pool.Redis.Dialer.Timeout, rueidis.DefaultDialTimeout) // nobody serves anything by it: better a late proof than none
	if s.Primary != nil {
		primary, timeout = s.Primary, s.pool.linkDeadline()
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	key := primary.ownKey("probe")
	if key == "" {
		s.pool.Warn(ctx, "nearcache: tracking is not verified", errors.New("the server owns the slot of no key under the first prefix"))
		return nil
	}
	t := s.probes.begin(ctx, key)
	defer s.probes.end()
	err := s.pool.Secrets.Redact(probe.Write(key, func(commands ...[]string) []error {
		// rueidis sends commands without declared keys over its first connection, which Open has made. Another one would take three more round trips.
		build := func(command []string) rueidis.Completed { return primary.Redis.B().Arbitrary(command...).Build() }
		return lists.Map(primary.Redis.DoMulti(ctx, lists.Map(commands, build)...), rueidis.RedisResult.Error)
	}))
	switch reason, _ := RefusalOf(err); {
	case IsReply(err) && reason != Busy:
		s.pool.Warn(ctx, "nearcache: tracking is not verified: Redis refuses the test write", err)
		return nil
	case err != nil:
		err = &tracking.LinkError{Address: primary.Node.Address, Step: "SET " + key, Kind: tracking.ErrLinkDown, Cause: err}
		return fmt.Errorf("nearcache: %w", err)
	case s.Primary != nil:
		<-t.Done() // a fence does not tell how far behind a replica is
		err = fmt.Errorf("%w: the invalidation of a write under %q did not come from the replica %s in time", tracking.ErrNoTracking, s.pool.Followed()[0], s.Node.Address)
	default:
		err = s.fenceAny(t) // after a fence nothing can still be on its way
	}
	if t.ended() {
		return nil
	}
	if err == nil {
		err = &tracking.LinkError{
			Address: s.Node.Address, Step: "probe", Kind: tracking.ErrNoTracking,
			Cause:  fmt.Errorf("CLIENT TRACKING was accepted, but a write under %q caused no invalidation", s.pool.Followed()[0]),
			Advice: "connect to the server itself: the proxy before it does not pass pushes on, or leads to several servers",
		}
	}
	return fmt.Errorf("nearcache: %w", err)
}
