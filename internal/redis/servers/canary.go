package servers

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
)

// canaryLife is how long the key of a canary outlives its writer, besides two intervals. The key never expires while the canary is alive: the push of an
// expiry could be taken for that of a write.
const canaryLife = time.Minute

// A canary writes a key over a data connection, again and again, and waits for its push on the link: see Options.Canary. A flush or the loss of the link ends
// a trial, because its push may never come.
type canary struct {
	trials
	live     background.Signal // the link has become live
	lag      atomic.Int64
	key      string // what is written; in a cluster it follows the slots of the server
	reported string // the failure to write that was logged last
}

// LastLag returns the newest measurement, or 0.
func (c *canary) LastLag() time.Duration { return time.Duration(c.lag.Load()) }

// renew starts a trial on a new link at once: the old link may have been given up because of this canary.
func (c *canary) renew() {
	c.end()
	c.live.Give()
}

func (s *Server) keepCanary(ctx context.Context) {
	tick := time.NewTicker(s.pool.Canary)
	defer tick.Stop()
	for {
		select {
		case <-s.Canary.live:
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if link, ok := s.link().(doubtful); ok && !s.Degraded() {
			s.tryCanary(ctx, link)
		}
	}
}

var errCanaryUnheard = errors.New("nearcache: the server acknowledged the canary's write but sent no invalidation (Options.Canary)")

// tryCanary writes once. If the push does not come, a fence tells late from lost, so that a slow server is not accused. The finding is about the link of that
// epoch. If there is another link by now, the loss of the first one has ended the trial.
func (s *Server) tryCanary(ctx context.Context, link doubtful) {
	c, status := &s.Canary, link.Status()
	if !s.pool.follows(c.key) || !s.mayOwn(c.key) {
		c.key = s.ownKey("canary")
	}
	if !status.Live || c.key == "" {
		return
	}
	links, _ := s.linkState()
	t := c.begin(ctx, c.key)
	defer c.end()
	direct, err := s.Set(ctx, c.key, nil, canaryLife+2*s.pool.Canary)
	s.pool.warnOnce(ctx, &c.reported, "nearcache: the canary cannot be written", s.Node.Address, err)
	if err != nil || !direct { // the slot of the key has moved to another server
		return
	}
	overdue := background.Pause(t, s.pool.MaxStaleness) == nil && Fenced(s.pool.Of("", c.key).FenceShortly(ctx))
	if lag := t.lag.Load(); lag > 0 {
		c.lag.Store(lag)
		s.pool.Telemetry.InvalidationLag(ctx, s.Name, time.Duration(lag))
	}
	if overdue && !t.ended() {
		evidence := fmt.Errorf("%w: waited for %v and fenced", errCanaryUnheard, s.pool.MaxStaleness)
		if s.pool.Degrade {
			s.degrade(ctx, links, evidence) // so that the next link has to prove itself
		}
		link.Doubt(status.Epoch, evidence)
	}
}
