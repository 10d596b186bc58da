package servers

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"net"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/resp"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// Reads from replicas. A replica is a server with a link and a shard of its own. Its link tells what the replica has applied, which may be any amount behind
// the primary. So the as-of time of a replica comes from two links. The primary's link says where the history of writes stood at an instant. Once the
// replica's link has delivered everything up to there, every write that the primary had acknowledged before that instant has reached L1.
//
// A reader goes to the replica only if its as-of time is new enough for that reader before anything is sent. What the replica holds then is new enough, and
// what it applies later ends the token of the reader. Everybody else goes to the primary, and so do all writes and loads. So a replica that lags serves nobody
// who wants something newer, however it came to lag.
//
// A replica may also go back: it is started anew with the data of an hour ago. Its answer shows that, because the position of the replica comes with it.
//
// What a node has written or read at a primary must not be older when the node looks again. The floors remember that.

// positions say when the history of writes of a primary stood where.
type positions struct {
	mu      sync.Mutex
	history string
	known   []position // both ascending
}

// A position says that every write acknowledged before asOf is at offset or earlier.
type position struct {
	offset int64
	asOf   localcache.Instant
}

// mostPositions is how many positions are remembered. There are up to positionsPerBound for each MaxStaleness. So they reach back for longer than a replica
// may be behind and still be of use.
const (
	positionsPerBound = 128
	mostPositions     = 4 * positionsPerBound
)

func (p *positions) note(asOf localcache.Instant, at tracking.Position, apart time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.history != at.History {
		p.history, p.known = at.History, nil
	}
	next := position{offset: at.Offset, asOf: asOf}
	n := len(p.known)
	switch {
	case n > 0 && p.known[n-1].offset == at.Offset, n > 1 && p.known[n-1].asOf.Sub(p.known[n-2].asOf) < apart:
		p.known[n-1] = next
	case n == mostPositions:
		p.known = append(slices.Delete(p.known, 0, n/2), next)
	default:
		p.known = append(p.known, next)
	}
}

// reached returns the latest instant whose position a replica has come to. same is false if the replica is known to have another history.
func (p *positions) reached(by tracking.Position) (asOf localcache.Instant, ok, same bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.history == "" || by.History == "" {
		return 0, false, true
	}
	if p.history != by.History {
		return 0, false, false
	}
	n := sort.Search(len(p.known), func(i int) bool { return p.known[i].offset > by.Offset })
	if n == 0 {
		return 0, false, true
	}
	return p.known[n-1].asOf, true, true
}

// following is what the link of a replica has told. The shard is live while the link is live and the replica is known to be as new as the as-of time of the
// shard.
type following struct {
	mu        sync.Mutex
	up        bool // the link is live, and the replica wanted
	unsettled bool // the next position may be from before a flush
	delivered atomic.Pointer[tracking.Position]
	roleless  atomic.Bool // the replica has refused ROLE, so INFO tells its position

	// If the replica is to tell what changes at its primary: see follow.go.
	beats beatClock
	since atomic.Int64 // when it began to, or last skipped something: a localcache.Instant
}

func (f *following) isUp() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.up
}

// nowhereYet stands for a position that is not known yet.
var nowhereYet = new(tracking.Position)

// A replicaHandler is a replica as its link sees it.
type replicaHandler Server

func (h *replicaHandler) Live(time.Time) {
	f := &h.following
	f.mu.Lock()
	defer f.mu.Unlock()
	(*Server)(h).reachable()
	f.up, f.unsettled = true, false
	f.since.Store(int64(localcache.Now()))
	f.delivered.Store(nowhereYet)
}

func (h *replicaHandler) Invalidate(key string) {
	switch {
	case h.Primary.mayFollow() && strings.HasPrefix(key, BeatPrefix):
		h.hear(key)
	case h.probes.pushed(key):
	case h.Primary.follows.Load() == (*Server)(h):
		(*LinkHandler)(h.Primary).Invalidate(key)
	default:
		h.pool.News.Invalidate(key)
	}
}

// hear takes in a beat. If it is the first one since the primary was promoted, the primary may have been behind while it was read from. If the primary owns
// other slots, some of its keys may have been written elsewhere.
func (h *replicaHandler) hear(key string) {
	name, ours := strings.CutPrefix(key, beatsOf(h.Node.Address))
	if b, ok := parseBeat(name); ours && ok {
		answered := localcache.Instant(0)
		if status := (*Server)(h).Status(); !status.Answered.IsZero() {
			answered = localcache.At(status.Answered)
		}
		if h.following.beats.hear(b, h.Primary.guard.RunID(), answered, localcache.Now()) {
			h.beginAnew(FlushTopology)
		}
	}
}

// Flush is told of FLUSHALL and of a full resynchronisation. After the latter, the replica may follow another primary.
func (h *replicaHandler) Flush() { h.beginAnew(FlushAll) }

// beginAnew forgets what rests on what the replica has told so far.
func (h *replicaHandler) beginAnew(why FlushReason) {
	f := &h.following
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unsettled = true
	f.delivered.Store(nowhereYet)
	f.since.Store(int64(localcache.Now()))
	f.beats.forget()
	(*Server)(h).checkSlots() // before L1 forgets: what comes later finds them
	h.Shard.Suspend()
	raise(&h.Primary.replicaFloor, localcache.Now())
	if h.Primary.follows.Load() == (*Server)(h) {
		(*LinkHandler)(h.Primary).forget(why)
		h.Primary.homing.Give() // see learnSlots
	}
}

func (h *replicaHandler) Lost(err error) { (*Server)(h).turnAway(err) }

// Confirm says nothing of the primary, unless beats do.
func (h *replicaHandler) Confirm(asOf time.Time) {
	if !h.Primary.mayFollow() {
		return
	}
	f := &h.following
	f.mu.Lock()
	defer f.mu.Unlock()
	if covered, ok := f.beats.cover(localcache.At(asOf)); ok && f.up {
		(*Server)(h).catchUpTo(covered)
		h.Primary.covered((*Server)(h), covered)
	}
}

func (h *replicaHandler) Position(_ time.Time, at tracking.Position) {
	f := &h.following
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.unsettled {
		f.unsettled = false
		return
	}
	f.delivered.Store(&at)
	if !h.Primary.mayFollow() {
		(*Server)(h).catchUp()
	}
}

// Position is told by the primary's link.
func (h *LinkHandler) Position(asOf time.Time, at tracking.Position) {
	h.positions.note(localcache.At(asOf), at, h.pool.MaxStaleness/positionsPerBound)
	if r := h.Replica.Load(); r != nil && !(*Server)(h).mayFollow() {
		r.following.mu.Lock()
		defer r.following.mu.Unlock()
		r.catchUp()
	}
}

// catchUp moves the as-of time of a replica to what is known by now. The caller holds the lock.
func (s *Server) catchUp() {
	f := &s.following
	asOf, ok, same := s.Primary.positions.reached(*f.delivered.Load())
	switch {
	case !same:
		s.Shard.Suspend()
	case !ok || !f.up:
	default:
		s.catchUpTo(asOf)
	}
}

func (s *Server) catchUpTo(asOf localcache.Instant) {
	switch {
	case s.Shard.Live():
		s.Shard.Confirm(asOf)
	case !s.pool.closed.Load():
		s.Shard.RenewUnconfirmed() // a replica that was started anew may be behind what it had come to before
		s.Shard.Confirm(asOf)
	}
}

// turnAway stops the use of everything that came from a replica, until its link is live again. It raises the floor, because the next replica may be
// further behind.
func (s *Server) turnAway(why error) {
	f := &s.following
	f.mu.Lock()
	defer f.mu.Unlock()
	f.up = false
	f.beats.forget()
	s.Primary.unfollow(s, why)
	f.delivered.Store(nowhereYet)
	s.Shard.Suspend()
	raise(&s.Primary.replicaFloor, localcache.Now())
}

// ErrBehind says that a replica has not applied yet what its primary had acknowledged.
var ErrBehind = errors.New("nearcache: the replica is behind its primary")

// fencesBehind is how many fences a replica gets to come to where its primary was. One is usually enough.
const fencesBehind = 2

// fenceReplica returns once the as-of time of a replica is since or later. The link of the primary has been fenced for that before. Otherwise the error wraps
// ErrBehind, or is the cause of ctx.
func (s *Server) fenceReplica(ctx context.Context, since localcache.Instant) error {
	reached := func() bool { return s.Shard.Live() && s.Shard.AsOf() >= since }
	for tries := 0; !reached(); tries++ {
		if tries == fencesBehind {
			return ErrBehind
		}
		if err := s.link().Fence(ctx); ctx.Err() != nil {
			return context.Cause(ctx)
		} else if err != nil {
			return fmt.Errorf("%w: %v", ErrBehind, err) //nolint:errorlint // its primary's link is not down when its own is
		}
	}
	return nil
}

// doMulti sends commands together. Before those to a replica it asks for the position. In a cluster it also says each time that a replica may be read: that
// costs less than to remember which connections are new.
func (s *Server) doMulti(ctx context.Context, redis rueidis.Client, commands ...rueidis.Completed) []rueidis.RedisResult {
	if s.Primary == nil || redis != s.Redis {
		return redis.DoMulti(ctx, commands...)
	}
	at := s.following.delivered.Load() // the readers have been sent here by this position or an earlier one
	before := rueidis.Commands{redis.B().Role().Build()}
	if s.following.roleless.Load() {
		before[0] = redis.B().Info().Section("replication").Build()
	}
	if s.pool.Slotted() {
		before = append(before, redis.B().Readonly().Build())
	}
	results := redis.DoMulti(ctx, append(before, commands...)...)
	if reason, _ := RefusalOf(results[0].Error()); reason == Rights || reason == Other {
		s.following.roleless.Store(true) // the primary answers this time
	}
	if err := stands(results[0], at); err != nil {
		return conn.FailAll(err, len(commands))
	}
	return results[len(before):]
}

// stands returns an error unless a reply of ROLE or INFO comes from a replica that follows the same primary as at a position, and has not gone back since.
func stands(answer rueidis.RedisResult, at *tracking.Position) error {
	reply, err := answer.ToAny()
	if IsNetworkError(err) {
		return err
	}
	var host, port, offset string
	if role, _ := reply.([]any); len(role) == 5 {
		host, port, offset = fmt.Sprint(role[1]), fmt.Sprint(role[2]), fmt.Sprint(role[4])
	} else if info, _ := reply.(string); resp.InfoField(info, "master_link_status") == "up" {
		host, port, offset = resp.InfoField(info, "master_host"), resp.InfoField(info, "master_port"), resp.InfoField(info, "slave_repl_offset")
	}
	if reached, err := strconv.ParseInt(offset, 10, 64); err != nil || at == nowhereYet || net.JoinHostPort(host, port) != at.Source || reached < at.Offset {
		return ErrBehind
	}
	return nil
}

// Fenced reports whether a fence has done what it can for a reader. If only the replica is behind, the reader goes to the primary.
// A link that is down because its replica was behind has fenced nothing.
func Fenced(err error) bool {
	return err == nil || errors.Is(err, ErrBehind) && !errors.Is(err, tracking.ErrLinkDown)
}

// ReaderOf returns the server to ask for the key prefix+key, for a reader who wants every write that was acknowledged before notBefore. A replica may still
// answer for keys that its primary no longer owns, so the primary is asked whether it owns the key.
func (p *Pool) ReaderOf(prefix, key string, notBefore localcache.Instant) *Server {
	owner := p.Of(prefix, key)
	r := owner.Replica.Load()
	if r == nil || owner.Degraded() || !owner.claims(prefix, key) || !r.Shard.Live() || r.Shard.AsOf() < max(notBefore, localcache.Instant(owner.replicaFloor.Load()), p.floors.of(prefix, key)) {
		return owner
	}
	return r
}

// floors say, for each key, up to which instant this node has seen its primary, by reading or writing. A replica must have come that far. Keys share floors by
// their hash: a floor that is too high costs a read at the primary.
type floors struct {
	seed maphash.Seed
	all  atomic.Int64
	some [1 << 16]atomic.Int64
}

func (f *floors) at(prefix, key string) *atomic.Int64 {
	var h maphash.Hash
	h.SetSeed(f.seed)
	_, _ = h.WriteString(prefix)
	_, _ = h.WriteString(key)
	return &f.some[h.Sum64()%uint64(len(f.some))]
}

func (f *floors) of(prefix, key string) localcache.Instant {
	return localcache.Instant(max(f.all.Load(), f.at(prefix, key).Load()))
}

// Saw notes that this node has read or written a key at its primary a moment ago. No replica may give it anything older.
func (p *Pool) Saw(key string) {
	if p.floors != nil {
		raise(p.floors.at("", key), nextTick())
	}
}

// SawAll is Saw for every key.
func (p *Pool) SawAll() {
	if p.floors != nil {
		raise(&p.floors.all, nextTick())
	}
}

// nextTick returns the earliest watermark that covers everything that has happened so far. A watermark equal to the current
// clock reading may be from earlier in the same tick.
func nextTick() localcache.Instant { return localcache.Now() + 1 }

func raise(floor *atomic.Int64, to localcache.Instant) {
	for before := floor.Load(); before < int64(to) && !floor.CompareAndSwap(before, int64(to)); before = floor.Load() {
	}
}
