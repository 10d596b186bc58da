package servers

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"math/rand/v2"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// Following a replica. In broadcast mode a server tells each follower of each write, which slows down a primary with many. So a replica can tell in its place
// what changes. The link to the replica protects what was read at the primary, and beats say how far that link has come: see beats.go.
//
// A node begins with a link to the primary, as ever. It moves when a replica has proved by beats that it keeps up. A move forgets nothing: the link to the
// primary ends when it has told of everything from before the link to the replica. If the replica is lost, another may take its place at once. Otherwise the
// node goes back to the primary.
//
// The lock of a replica's following orders moves: who changes follows to a replica, or from it, holds that lock.

// mayFollow reports whether replicas are to tell what changes.
func (s *Server) mayFollow() bool { return s.pool.FollowReplicas && s.guard != nil }

// Follows returns the address of the replica that tells what changes at a primary; "" while the primary does.
func (s *Server) Follows() string {
	if r := s.follows.Load(); r != nil {
		return r.Node.Address
	}
	return ""
}

// keepsUp reports whether a replica is so close behind its primary that reads within the bound need not ask the primary.
func (p *Pool) keepsUp(asOf localcache.Instant) bool {
	return localcache.Now().Sub(asOf) < p.MaxStaleness*3/4
}

// moveOn has the candidate tell what changes, if it can go on where the present link is. asOf is what that link has just confirmed.
func (s *Server) moveOn(asOf localcache.Instant) {
	r := s.candidate.Load()
	if r == nil || !s.mayFollow() || s.Degraded() {
		return
	}
	f := &r.following
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.up && localcache.Instant(f.since.Load()) <= asOf && r.Shard.Live() && s.pool.keepsUp(r.Shard.AsOf()) && f.beats.executor() == s.guard.RunID() && s.passSlots(r) {
		s.follows.Store(r)
		s.homing.Give()
	}
}

// ofUse reports whether a replica can be read from and, if it is to tell what changes, keeps up.
func (s *Server) ofUse(r *Server) bool {
	return r.Shard.Live() && (!s.mayFollow() || s.pool.keepsUp(r.Shard.AsOf()))
}

// prefersOther reports whether there is a replica that comes before the present one for this node.
func (s *Server) prefersOther(r *Server, replicas []tracking.Node, failed string) bool {
	if !s.mayFollow() || s.pool.readsReplicas() {
		return false // the selector is asked once
	}
	best := s.nearest(replicas)
	return best != r.Node && best.Address != failed
}

// goHome leaves a replica for the primary. The replica is followed again when it keeps up.
func (s *Server) goHome(r *Server, why error) {
	r.following.mu.Lock()
	defer r.following.mu.Unlock()
	if s.follows.Load() == r {
		s.home.Store(true)
		s.unfollow(r, why)
	}
}

// covered takes in that the link to a replica has told of all writes until an instant, at which the server that this node reads from was a primary. The caller
// holds the replica's lock.
func (s *Server) covered(r *Server, asOf localcache.Instant) {
	following := s.follows.Load()
	switch {
	case s.pool.closed.Load() || s.Degraded():
	case following == r && s.Shard.Live():
		s.linkConfirms(asOf.Time())
		if s.candidate.Load() != r {
			s.moveOn(asOf)
		}
	case following == r, following == nil && s.linked.Load() == nil && !s.home.Load() && s.candidate.Load() == r && s.pool.keepsUp(asOf):
		if !s.guard.Vouch(r.following.beats.executor()) {
			return
		}
		s.follows.Store(r)
		protects, _ := s.linkLive(asOf.Time(), false)
		s.endIfClosed()
		s.reachable()
		s.Canary.renew()
		s.pool.News.Wake()
		if protects {
			s.pool.News.Linked(s, false)
		}
		s.homing.Give() // see learnSlots
	}
}

// unfollow ends the use of everything that rests on a replica, if the replica tells what changes. The caller holds the replica's lock.
func (s *Server) unfollow(r *Server, why error) {
	if s.follows.Load() != r {
		return
	}
	(*LinkHandler)(s).lose(why)
	s.follows.Store(nil)
	_ = s.failed(fmt.Errorf("%w: %w", tracking.ErrLinkDown, why))
	s.mu.Lock()
	s.since = time.Now()
	s.mu.Unlock()
	s.homing.Give()
}

// errDropped is why a replica is left that is gone, or of no use.
var errDropped = errors.New("nearcache: the replica is no longer followed")

const (
	// homesick is how long a node whose replica was lost waits for another one before it goes back to the primary.
	homesick = time.Second
	// homeRetry is at most the time between the first two tries to make a link to the primary.
	homeRetry = 100 * time.Millisecond
)

// keepHome makes a link to the primary while no replica tells what changes, and ends that link when one does. In a cluster it also learns the slots that no link
// tells of.
func (s *Server) keepHome(ctx context.Context) {
	var without time.Time // since when there has been no link at all
	var next time.Time    // when the next link to the primary may be tried, so that a fleet that has lost its server does not come back as one
	pause := homeRetry    // until then, at most
	var unheard time.Time // since when the link to the primary has been live without L1: it was made, or ended, while the node moved
	for ctx.Err() == nil {
		wait := unrest
		link, followed := s.linked.Load(), s.follows.Load() != nil
		if link == nil || followed || s.Degraded() || s.Shard.Live() || !(*link).Status().Live {
			unheard = time.Time{}
		} else if unheard.IsZero() {
			unheard = time.Now()
		}
		switch {
		case link != nil && (followed || !unheard.IsZero() && time.Since(unheard) >= unrest):
			s.linked.Store(nil)
			s.end(ctx, *link)
			if !followed {
				s.home.Store(true)
			}
			wait = 0
		case followed, link != nil:
			without = time.Time{}
		case without.IsZero() && !s.home.Load() && len(s.replicas.get()) > 1:
			without, wait = time.Now(), homeRetry
		case time.Now().Before(next):
			wait = time.Until(next)
		case s.home.Load() || time.Since(without) > homesick: // a replica that keeps up is followed all the same, unless the node has left it
			if s.reopenLink(ctx) == nil {
				s.home.Store(false)
				pause = homeRetry
			}
			wait = rand.N(pause)
			next, pause = time.Now().Add(wait), min(2*pause, tracking.DefaultMaxBackoff)
		default:
			wait = homeRetry
		}
		if !s.learnSlots(ctx) {
			wait = min(wait, homeRetry)
		}
		select {
		case <-time.After(wait):
		case <-s.homing:
		case <-ctx.Done():
			return
		}
	}
}

// end closes a link, and does not wait for functions of the user's that hang.
func (s *Server) end(ctx context.Context, link Link) {
	ctx, cancel := context.WithTimeout(ctx, s.pool.RemoteTimeout)
	defer cancel()
	_ = link.Close(ctx)
}

// nearest spreads nodes over replicas: each node prefers another order of them. When a replica is added, it gets its share, and no node moves otherwise.
func (s *Server) nearest(replicas []tracking.Node) (best tracking.Node) {
	var most uint64
	for _, node := range replicas {
		if rank := maphash.String(s.pool.seed, node.Address); rank >= most {
			best, most = node, rank
		}
	}
	return best
}

// A doubtful link can be given up for evidence that comes from elsewhere.
type doubtful interface {
	Link
	Doubt(epoch uint64, evidence error)
}

// A relay is the link of a primary whose replica tells what changes.
type relay struct{ primary, replica *Server }

var _ doubtful = relay{}

func (l relay) link() doubtful { return l.replica.link().(doubtful) } //nolint:forcetypeassert // it is a tracker, set before the replica is a candidate

// Status is that of the link to the replica, since it last skipped something.
func (l relay) Status() tracking.Status {
	status := l.link().Status()
	if since := localcache.Instant(l.replica.following.since.Load()).Time(); status.Since.Before(since) {
		status.Since = since
	}
	if status.Live {
		status.AsOf = l.primary.Shard.AsOf().Time()
	}
	return status
}

// Doubt gives up the link to the replica.
func (l relay) Doubt(epoch uint64, evidence error) { l.link().Doubt(epoch, evidence) }

// Close does nothing: keepReplica ends the link to the replica.
func (l relay) Close(context.Context) error { return nil }

// fencePause is how long a fence waits for the next beat.
const fencePause = beatInterval / 5

// Fence waits for beats that were written after the call. If they do not come in time, L1 forgets what it holds. Then everything is read at the primary, and
// nothing older can be.
func (l relay) Fence(ctx context.Context) error {
	called := localcache.Now()
	within, cancel := context.WithTimeout(ctx, max(l.primary.pool.RemoteTimeout, 2*beatLife))
	defer cancel()
	for l.primary.Shard.AsOf() <= called { // see nextTick
		err := l.link().Fence(within)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil && within.Err() == nil:
			return err
		case err != nil:
			return l.forget(ctx, called)
		}
		_ = background.Pause(within, fencePause)
	}
	if l.primary.follows.Load() != l.replica || !l.primary.Shard.Live() {
		return fmt.Errorf("%w: %w", tracking.ErrLinkDown, errDropped)
	}
	return nil
}

// forget has L1 forget everything, so that it knows every write from before an instant. What is read afterwards has these writes if the server is a primary, or
// was one later than that. So it is asked.
func (l relay) forget(ctx context.Context, called localcache.Instant) error {
	ctx, cancel := context.WithTimeout(ctx, l.primary.pool.RemoteTimeout)
	defer cancel()
	redis := l.primary.Redis
	if err := redis.Do(conn.FromPrimary(ctx), redis.B().Ping().Build()).Error(); err != nil {
		return fmt.Errorf("%w: %w", tracking.ErrLinkDown, l.primary.pool.Secrets.Redact(err))
	}
	f := &l.replica.following
	f.mu.Lock()
	defer f.mu.Unlock()
	if l.primary.follows.Load() != l.replica {
		return fmt.Errorf("%w: %w", tracking.ErrLinkDown, errDropped)
	}
	(*LinkHandler)(l.primary).forget(FlushReconnect)
	l.primary.linkConfirms(called.Time())
	return nil
}
