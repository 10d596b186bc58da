package replica

import (
	"context"
	"errors"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/wire/connector"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// ErrBehind means that a replica has not yet applied a write that its primary has acknowledged.
var ErrBehind = errors.New("nearcache: the replica is behind its primary")

// Positions records which replication offset a primary had reached at each of its watermarks. Once a replica has pushed
// everything up to an offset, the matching instant is that replica's watermark. The zero value is ready.
type Positions struct {
	mu      sync.Mutex
	history string
	known   []position // ascending
}

// A position says that every write that the primary acknowledged before asOf is at this replication offset or earlier.
type position struct {
	offset int64
	asOf   localcache.Instant
}

// Positions keeps about positionsPerBound offsets for each MaxStaleness of time, and at most maxPositions. That reaches
// back further than a useful replica can lag.
const (
	positionsPerBound = 128
	maxPositions      = 4 * positionsPerBound
)

// Record records the primary's replication offset at the watermark asOf. bound is MaxStaleness.
func (p *Positions) Record(asOf localcache.Instant, at tracking.Position, bound time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.history != at.History {
		p.history, p.known = at.History, nil
	}
	switch next, n := (position{at.Offset, asOf}), len(p.known); {
	case n > 0 && p.known[n-1].offset == at.Offset, n > 1 && p.known[n-1].asOf.Sub(p.known[n-2].asOf) < bound/positionsPerBound:
		p.known[n-1] = next
	case n == maxPositions:
		p.known = append(slices.Delete(p.known, 0, n/2), next)
	default:
		p.known = append(p.known, next)
	}
}

// Watermark returns the latest instant whose primary offset a replica has reached. diverged means that the replica has
// another replication ID, so the offsets cannot be compared.
func (p *Positions) Watermark(replica tracking.Position) (asOf localcache.Instant, ok, diverged bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.history == "" || replica.History == "" {
		return 0, false, false
	}
	n := sort.Search(len(p.known), func(i int) bool { return p.known[i].offset > replica.Offset })
	if diverged = p.history != replica.History; diverged || n == 0 {
		return 0, false, diverged
	}
	return p.known[n-1].asOf, true, false
}

// A Client sends commands to a replica, together with a query for its replication offset. If the offset is below what
// the replica has already pushed, the commands fail with ErrBehind. That happens when the replica restarts from an old
// snapshot.
type Client struct {
	rueidis.Client
	Delivered  *atomic.Pointer[tracking.Position] // the offset up to which the replica has pushed; nil while unknown
	Cluster    bool
	AvoidsRole func() bool // reports whether ROLE is denied or unsafe: see conn.Pinned.AvoidsRole
	noRole     atomic.Bool // the replica has refused ROLE, so INFO reports the offset
}

// Do is DoMulti for one command.
func (c *Client) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	return c.DoMulti(ctx, command)[0]
}

// DoMulti sends commands in one pipeline behind ROLE or INFO, which reports the replica's replication offset.
func (c *Client) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	// Load the offset before sending. The caller chose this replica because it had reached this offset, or a lower one.
	at := c.Delivered.Load()
	before := rueidis.Commands{c.B().Role().Build()}
	if c.noRole.Load() || c.AvoidsRole() {
		before[0] = c.B().Info().Section("replication").Build()
	}
	if c.Cluster {
		// Send READONLY every time, which is cheaper than tracking which connections have sent it.
		before = append(before, c.B().Readonly().Build())
	}
	results := c.Client.DoMulti(ctx, append(before, commands...)...)
	answer, err := results[0].ToAny()
	if reply.IsNetworkError(err) {
		return connector.FailAll(err, len(commands))
	}
	if send.IsUnsupported(err) {
		c.noRole.Store(true) // use INFO next time; this read fails below, and goes to the primary
	}
	if now, ok := reply.ParseReplication(answer); !ok || at == nil || now.Role != reply.Replica || now.Source != at.Source || now.Offset < max(at.Offset, 0) {
		return connector.FailAll(ErrBehind, len(commands))
	}
	return results[len(before):]
}
