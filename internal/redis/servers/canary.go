package servers

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/keyslot"
)

// canaryTTL, plus two intervals, is the TTL of a canary's key.
// The key must not expire while the canary runs: that push could pass for a write's.
const canaryTTL = time.Minute

// A canary writes a key at intervals and waits for its push: see Options.Canary. A flush or a disconnect ends the wait.
type canary struct {
	pool      *Pool
	server    *Server
	writes    testWrites
	restarted background.Signal
	lag       atomic.Int64
	key       string // in a cluster it follows the server's slots
	logged    errs.Repeats
}

// restart tests a new connection at once, because this canary may have ended the previous one.
func (c *canary) restart() {
	c.writes.end()
	c.restarted.Give()
}

// pushed reports whether a push is that of the canary's latest write.
func (c *canary) pushed(key string) bool { return c.writes.pushed(key) }

// stopWaiting ends the wait for a push, without a verdict.
func (c *canary) stopWaiting() { c.writes.end() }

func (c *canary) run(ctx context.Context) {
	tick := time.NewTicker(c.pool.Canary)
	defer tick.Stop()
	for {
		select {
		case <-c.restarted:
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if source, ok := c.server.Tracking.source().(doubtable); ok && !c.server.Degraded() {
			c.test(ctx, source)
		}
	}
}

var errCanaryUnheard = errors.New(
	"nearcache: the server acknowledged the canary's write but sent no invalidation (Options.Canary)")

// test writes once. A fence tells a late push from a lost one.
// The verdict concerns only the connection of that epoch, whose loss ends the wait.
func (c *canary) test(ctx context.Context, source doubtable) {
	s, p, status := c.server, c.pool, source.Status()
	if !lists.UnderOneOf(c.key, p.wantedPrefixes()) || !s.mayOwn(keyslot.Of(c.key)) {
		c.key = s.newTestKey("canary")
	}
	if !status.Live || c.key == "" {
		return
	}
	connection, _ := s.mode.connection()
	write := c.writes.begin(ctx, c.key)
	defer c.writes.end()
	direct, err := c.write(ctx)
	p.warnOnce(ctx, &c.logged, "nearcache: the canary cannot be written", s.Node.Address, err)
	if err != nil || !direct { // the key's slot has moved
		return
	}
	waited := background.Pause(write, p.MaxStaleness) == nil
	overdue := waited && Fenced(p.Of("", c.key).FenceForRead(ctx))
	if lag := write.lag.Load(); lag > 0 {
		c.lag.Store(lag)
		p.Telemetry.InvalidationLag(ctx, s.Send.Name, time.Duration(lag))
	}
	if overdue && !write.ended() {
		evidence := fmt.Errorf("%w: waited for %v and fenced", errCanaryUnheard, p.MaxStaleness)
		if p.Degrade {
			s.Tracking.degrade(ctx, connection, evidence) // so that the next connection is verified first
		}
		source.Doubt(status.Epoch, evidence)
	}
}

// write registers and sets the canary's key.
func (c *canary) write(ctx context.Context) (direct bool, err error) {
	set := func() (err error) {
		direct, err = c.server.Send.Set(ctx, c.key, nil, canaryTTL+2*c.pool.Canary)
		return err
	}
	err = c.server.registerTestKey(ctx, c.key, set) // the heartbeat's deadline bounds the registration
	if err == nil {
		err = set()
	}
	return direct, err
}
