package servers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// modeInterval is how often a server without tracking is looked at. modeRetry is how often tracking is tried where the tracker does not try by itself, and how
// often a link that did not announce a write is replaced.
const (
	modeInterval = 500 * time.Millisecond
	modeRetry    = 5 * time.Second
)

// A Mode is what keeps the part of L1 coherent that came from a server, from the best to the least.
type Mode int32

// The modes.
const (
	ByTracking Mode = iota // what the server announces
	ByMessages             // messages between the nodes
	ByTTL                  // the life of each entry
	ByNothing              // nothing: L1 is not used
)

func (m Mode) String() string {
	if names := [...]string{"tracking", "broadcast", "ttl", "off"}; m >= 0 && int(m) < len(names) {
		return names[m]
	}
	return fmt.Sprintf("Mode(%d)", int(m))
}

// degradation is the mode of a server. Unless Degrade is set, the mode is always ByTracking.
//
// When the mode gets worse, it changes before the new epoch starts; when it gets better, afterwards. So whoever fills L1 with a token that is still good has
// seen the worse of the two modes.
type degradation struct {
	mode atomic.Int32

	mu     sync.Mutex        // held while the mode, the link's state or the shard's change together
	up     bool              // the link is live, trusted or not
	links  uint64            // how many have been
	lied   bool              // the last link may not have told the truth
	asOf   time.Time         // of the link
	since  time.Time         // when the mode last changed; zero if it never did
	reason error             // why the mode is not ByTracking
	kicked background.Signal // wakes keepMode
}

// Mode returns the mode of the server.
func (s *Server) Mode() Mode { return Mode(s.degradation.mode.Load()) }

// Degraded reports whether nothing tells what changes on the server. Then nothing may be promised of what came from it.
func (s *Server) Degraded() bool { return s.Mode() != ByTracking }

// linkLive takes in that the link has come up, and reports whether the link protects L1 from then on. In another mode than ByTracking the link has yet to
// prove itself. unchanged says that the server has changed nothing since the last as-of time of the link before. Then L1 serves again what that link covered, and resumed
// is true.
func (s *Server) linkLive(asOf time.Time, unchanged bool) (protects, resumed bool) {
	d := &s.degradation
	d.mu.Lock()
	defer d.mu.Unlock()
	d.up, d.asOf = true, asOf
	d.links++
	if s.Degraded() {
		d.kicked.Give()
		return false, false
	}
	resumed = unchanged && !d.lied && s.Shard.Resume(localcache.At(asOf))
	if !resumed {
		s.Shard.Restart(localcache.At(asOf))
	}
	return true, resumed
}

// linkLost ends the use of everything that rests on the link, until there is another one. With freeze, L1 may still serve it to readers who accept that. linkLost
// reports whether anything rested on the link.
func (s *Server) linkLost(why error, freeze bool) bool {
	d := &s.degradation
	d.mu.Lock()
	defer d.mu.Unlock()
	d.up, d.lied = false, !trustworthy(why)
	if failedStep(why) != "prefixes" {
		s.relinkUntil.Store(0)
	}
	d.kicked.Give()
	switch {
	case s.Degraded():
		return false
	case failedStep(why) == "doubt": // it did not announce every change, so nobody knows how old its entries are
		s.Shard.Doubt()
	case freeze:
		s.Shard.Freeze()
	default:
		s.Shard.Hold()
	}
	return true
}

// failedStep returns the step at which a link failed, or "".
func failedStep(why error) string {
	if failure, ok := errors.AsType[*tracking.LinkError](why); ok {
		return failure.Step
	}
	return ""
}

// Relinking reports whether Follow has given up a healthy link, and the next one is still to be expected. That is no outage.
func (s *Server) Relinking() bool { return int64(localcache.Now()) < s.relinkUntil.Load() }

// trustworthy reports whether a link that was lost for this reason had told the truth until then. The end of its connection and a question without an answer say nothing
// about the past. Any other reason does: the server is no primary, or has not announced a write.
func trustworthy(why error) bool {
	failure, ok := errors.AsType[*tracking.LinkError](why)
	return ok && errors.Is(failure.Kind, tracking.ErrLinkDown) && (failure.Step == "connection" || failure.Step == "heartbeat")
}

func (s *Server) linkConfirms(asOf time.Time) {
	d := &s.degradation
	d.mu.Lock()
	defer d.mu.Unlock()
	d.asOf = asOf
	if !s.Degraded() {
		s.Shard.Confirm(localcache.At(asOf))
	}
}

// linkState returns the number of the latest link, and whether that link is live.
func (s *Server) linkState() (number uint64, up bool) {
	s.degradation.mu.Lock()
	defer s.degradation.mu.Unlock()
	return s.degradation.links, s.degradation.up
}

// degrade leaves ByTracking for a reason that was found out about one link. It does nothing if there has been another link since.
func (s *Server) degrade(ctx context.Context, links uint64, reason error) {
	d := &s.degradation
	d.mu.Lock()
	if d.links != links {
		d.mu.Unlock()
		return
	}
	d.reason = reason
	changed := !s.Degraded()
	if changed {
		s.setMode(s.pool.Untracked())
	}
	d.mu.Unlock()
	if changed {
		s.pool.News.Wake() // whoever waits for a push waits in vain
		s.pool.Logger.LogAttrs(ctx, slog.LevelWarn, "nearcache: L1 is degraded: the server sends no invalidations; will try again",
			slog.String("server", s.Node.Address), slog.String("mode", s.Mode().String()), slog.String("error", reason.Error()))
	}
}

// setMode enters a mode other than ByTracking. L1 forgets what was filled before.
func (s *Server) setMode(mode Mode) {
	s.degradation.mode.Store(int32(mode))
	s.degradation.since = time.Now()
	if mode == ByNothing {
		s.Shard.Suspend()
	} else {
		s.Shard.RenewUnconfirmed()
	}
	s.endIfClosed()
}

// endIfClosed suspends the shard again if the client was closed meanwhile.
func (s *Server) endIfClosed() {
	if s.pool.closed.Load() {
		s.Shard.Suspend()
	}
}

// promote goes back to ByTracking, if the link that has proved itself is still the same.
func (s *Server) promote(ctx context.Context, links uint64) {
	d := &s.degradation
	d.mu.Lock()
	promoted := d.up && d.links == links && s.Degraded()
	if promoted {
		s.Shard.Renew(localcache.At(d.asOf))
		d.mode.Store(int32(ByTracking))
		d.since, d.reason = time.Now(), nil
		s.endIfClosed()
	}
	d.mu.Unlock()
	if promoted {
		s.pool.News.Wake()
		s.pool.Logger.LogAttrs(ctx, slog.LevelInfo, "nearcache: L1 is kept coherent by tracking again", slog.String("server", s.Node.Address))
	}
}

// prove waits until the live link has announced a write. If the link does not announce it, and the policy is Degrade, the server is degraded.
func (s *Server) prove(ctx context.Context) error {
	links, up := s.linkState()
	if s.Degraded() && !up {
		return nil
	}
	err := s.proveLink(ctx)
	switch latest, _ := s.linkState(); {
	case errors.Is(err, tracking.ErrNoTracking) && latest != links:
		return s.prove(ctx) // the push was lost with its link, which says nothing about the next one
	case err == nil:
		s.promote(ctx, links)
	case s.pool.Degrade && errors.Is(err, tracking.ErrNoTracking):
		s.degrade(ctx, links, err)
		return nil
	}
	return err
}

// keepMode looks again and again whether tracking works.
func (s *Server) keepMode(ctx context.Context) {
	tick := time.NewTicker(modeInterval)
	defer tick.Stop()
	next := time.Now().Add(modeRetry)
	for {
		kicked := false
		select {
		case <-s.degradation.kicked:
			kicked = true
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		links, up := s.linkState()
		due := kicked || !time.Now().Before(next)
		switch {
		case s.link() == nil && due:
			next = time.Now().Add(modeRetry)
			_ = s.reopenLink(ctx) // the reason is noted there
		case up && s.Degraded() && due:
			next = time.Now().Add(modeRetry)
			_ = s.prove(ctx)
		case !up && !kicked: // the tracker notes the reason for a loss a moment after it has told of it
			if last := s.Status().LastError; errors.Is(last, tracking.ErrNoTracking) {
				s.degrade(ctx, links, last)
			}
		}
	}
}

// Away reports whether the server cannot be reached, as far as its link tells. The link is lost then; or, of a degraded server, the last attempt to track
// failed without a refusal.
func (s *Server) Away() bool {
	if !s.Degraded() {
		return !s.Shard.Live()
	}
	status := s.Status()
	return !status.Live && status.LastError != nil && !errors.Is(status.LastError, tracking.ErrNoTracking)
}

// ModeSince returns when the mode last changed, or zero if it never did, and why the mode is not ByTracking.
func (s *Server) ModeSince() (since time.Time, reason error) {
	s.degradation.mu.Lock()
	defer s.degradation.mu.Unlock()
	return s.degradation.since, s.degradation.reason
}

// UpdateDegraded moves degraded servers between ByMessages and ByTTL. L1 keeps its entries: DegradedTTL bounds them in both modes.
func (p *Pool) UpdateDegraded() {
	for _, s := range p.All() {
		s.ifDegraded(func() {
			s.degradation.mode.Store(int32(p.Untracked()))
			s.degradation.since = time.Now()
		})
	}
}

// FlushDegraded makes L1 forget what came from degraded servers.
func (p *Pool) FlushDegraded() {
	for _, s := range p.All() {
		if s.ifDegraded(s.Shard.Flush) {
			p.News.Flushed(FlushGap)
		}
	}
}

// ifDegraded calls do while the mode cannot change, and reports whether it did.
func (s *Server) ifDegraded(do func()) bool {
	s.degradation.mu.Lock()
	defer s.degradation.mu.Unlock()
	if !s.Degraded() {
		return false
	}
	do()
	return true
}
