package servers

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/keyslot"
	"github.com/go-nearcache/nearcache/internal/redis/probe"
	"github.com/go-nearcache/nearcache/internal/redis/replica"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// A testWrite is one write whose push is awaited. Its context ends when there is nothing more to wait for.
type testWrite struct {
	context.Context
	cancel context.CancelCauseFunc
	key    string
	sent   localcache.Instant
	lag    atomic.Int64 // until the push; 0 without one
}

var errTestEnded = errors.New("the test write has ended")

func (w *testWrite) ended() bool { return errors.Is(background.Cause(w), errTestEnded) }

func (w *testWrite) onPush() {
	w.lag.CompareAndSwap(0, int64(max(localcache.Now().Sub(w.sent), 1)))
	w.cancel(errTestEnded)
}

// testWrites keeps the latest test write even after its end, so that a late push is not taken for an invalidation.
type testWrites struct{ latest atomic.Pointer[testWrite] }

// begin is called before the key is written. The caller defers end.
func (ws *testWrites) begin(ctx context.Context, key string) *testWrite {
	w := &testWrite{key: key, sent: localcache.Now()}
	w.Context, w.cancel = background.WithCancelCause(ctx)
	ws.latest.Store(w)
	return w
}

// pushed reports whether a push is that of the test write, which then ends.
func (ws *testWrites) pushed(key string) bool {
	w := ws.latest.Load()
	if w == nil || w.key != key {
		return false
	}
	w.onPush()
	return true
}

// end ends the test write without its push.
func (ws *testWrites) end() {
	if w := ws.latest.Load(); w != nil {
		w.cancel(errTestEnded)
	}
}

// IsOwnKey reports whether a key is a probe, a canary, a replication heartbeat or a test key of the command doctor.
func IsOwnKey(key string) bool {
	return strings.Contains(key, "nearcache:probe:") ||
		strings.Contains(key, "nearcache:canary:") ||
		strings.Contains(key, "nearcache:doctor:") ||
		strings.HasPrefix(key, replica.KeyPrefix)
}

// newTestKey returns a unique key under the first prefix in a slot of the server, or "" if there is none.
func (s *Server) newTestKey(purpose string) string {
	return keyslot.OwnedKey(s.pool.wantedPrefixes()[0]+"nearcache:"+purpose+":"+rand.Text(), s.mayOwn)
}

// registerTestKey registers a key under per-key tracking. It first tries to write the key, because only a write can end
// the registration.
func (s *Server) registerTestKey(ctx context.Context, key string, write func() error) error {
	if !s.Capabilities().RegistersKeys {
		return nil
	}
	if err := write(); err != nil {
		return err
	}
	return s.Send.Register(ctx, key)
}

// mayOwn reports whether the server owns a slot, or its slots are unknown.
func (s *Server) mayOwn(slot int) bool {
	slots := s.slots()
	return slots == nil || slots.Has(slot)
}

// probe proves that the server pushes.
// A proxy may accept CLIENT TRACKING and push nothing, or lead two connections to two servers.
// There is only a warning if the user may not write, or if the server pauses writes for longer than the probe waits.
func (t *Tracking) probe(ctx context.Context) error {
	s, p := t.server, t.pool
	timeout := p.dialTimeout() // a late proof is better than none
	if s.Primary != nil || p.PromptStart {
		timeout = p.trackingTimeout()
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if s.Primary != nil || s.Degraded() { // the caller tries again, and relies on nothing meanwhile
		return t.probeOnce(limited, cmp.Or(s.Primary, s))
	}
	err := p.outlastStall(limited, func() error { return t.probeOnce(limited, s) })
	failed, ok := errors.AsType[*tracking.LinkError](err)
	writeTimedOut := ok && strings.HasPrefix(failed.Step, "SET ") && timedOut(err)
	if writeTimedOut && t.answersReads(ctx) {
		p.Warn(ctx, "nearcache: tracking is not verified: Redis pauses the test write", err)
		return nil
	}
	if p.PromptStart && reply.Is(err, reply.Loading) {
		p.Warn(ctx, "nearcache: tracking is not verified: Redis refuses the test write", err)
		return nil
	}
	return err
}

// answersReads reports whether a new data connection and the tracking connection both get replies.
func (t *Tracking) answersReads(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, t.pool.dialTimeout())
	defer cancel()
	if t.fenceSource(ctx) != nil {
		return false
	}
	_, err := conn.Identify(ctx, t.pool.serverOption(t.server.Node.Address))
	return err == nil
}

// probeOnce writes a key at the primary and waits for its push.
func (t *Tracking) probeOnce(ctx context.Context, primary *Server) error {
	s, p := t.server, t.pool
	key, prefix := primary.newTestKey("probe"), p.wantedPrefixes()[0]
	if key == "" {
		p.Warn(ctx, "nearcache: tracking is not verified",
			errors.New("the server owns the slot of no key under the first prefix"))
		return nil
	}
	write := t.probes.begin(ctx, key)
	defer t.probes.end()
	writeKey := func() error { return p.Secrets.Redact(writeProbe(ctx, primary.Send.Redis, key)) }
	err := s.registerTestKey(ctx, key, writeKey)
	if err == nil {
		err = writeKey()
	}
	switch {
	case reply.IsDenied(err): // a read-only user needs to do nothing, and any other gets an error at its first write
		p.Logger.InfoContext(ctx, "nearcache: tracking is not verified: the ACL denies the test write",
			slog.String("error", err.Error()))
		return nil
	case reply.IsError(err) && !reply.IsBusy(err):
		p.Warn(ctx, "nearcache: tracking is not verified: Redis refuses the test write", err)
		return nil
	case err != nil:
		return fmt.Errorf("nearcache: %w", &tracking.LinkError{
			Address: primary.Node.Address, Step: "SET " + key, Kind: tracking.ErrLinkDown, Cause: err,
		})
	case s.Primary != nil:
		<-write.Done() // a fence does not cover a replica's lag
		err = fmt.Errorf("%w: the invalidation of a write under %q did not come from the replica %s in time",
			tracking.ErrNoTracking, prefix, s.Node.Address)
	default:
		err = t.fenceSource(write) // after a fence no push is in flight
	}
	if write.ended() {
		return nil
	}
	if err == nil {
		err = &tracking.LinkError{
			Address: s.Node.Address, Step: "probe", Kind: tracking.ErrNoTracking,
			Cause: fmt.Errorf("CLIENT TRACKING was accepted, but a write under %q caused no invalidation", prefix),
			Advice: "connect to the server itself: " +
				"the proxy before it does not pass pushes on, or leads to several servers",
		}
	}
	return fmt.Errorf("nearcache: %w", err)
}

func writeProbe(ctx context.Context, redis rueidis.Client, key string) error {
	// rueidis sends commands without declared keys over its first connection, which Open has made.
	// Another connection would take three more round trips.
	build := func(command []string) rueidis.Completed { return redis.B().Arbitrary(command...).Build() }
	return probe.Write(key, func(commands ...[]string) []error {
		return lists.Map(redis.DoMulti(ctx, lists.Map(commands, build)...), rueidis.RedisResult.Error)
	})
}
