package servers

import (
	"context"
	cryptorand "crypto/rand"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/localcache"
)

const (
	// beatInterval is the time from one beat to the next.
	beatInterval = 50 * time.Millisecond
	// beatLife is how long the lease outlives its last beat, and how long no beat comes before other nodes want to write them.
	beatLife = 6 * beatInterval
	// beatSpread is the time over which those who want to write begin.
	beatSpread = 4 * beatInterval
	// beatRest is at least how long a node rests that may not write.
	beatRest = 2 * time.Second
	// beatDelay is the longest round trip of a writer that is not slow. The writer's delay adds to the staleness of all followers.
	beatDelay = 4 * beatInterval
)

// beatScript writes a beat, unless another node holds the lease. The lease only keeps the nodes from writing all at once: how a follower reads a beat does not
// rest on it.
//
//   - KEYS[1]: the lease
//   - KEYS[2]: the name of the beat, as far as the history; in a cluster it has the hash tag of the lease
//   - ARGV: the term, the life of the lease in milliseconds, and the rest of the name
//
// The script begins with a write, which a replica refuses. The key of a beat is gone when the script ends, so nothing has to expire. It is pushed all the
// same, once.
const beatScript = `
if not redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2], 'NX') then
	if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
	redis.call('PEXPIRE', KEYS[1], ARGV[2])
end
local history = string.match(redis.call('INFO', 'replication'), 'master_replid:(%w+)')
local beat = KEYS[2] .. string.sub(history, 1, 16) .. ':' .. ARGV[3]
redis.call('SET', beat, '')
redis.call('DEL', beat)
return 1`

// A pulse is what a node does for the beats of a replica that may tell what changes: it writes them while nobody else does, unless it is slow.
type pulse struct {
	replica   *Server
	term      string // "" while this node does not write
	number    int64
	held      bool               // the lease, when the last beat was answered
	onTheMove int                // in a cluster: hash tags to pass over, because their slots were on the move
	reported  string             // the failure to write that was logged last
	slowSince localcache.Instant // of the turns in a row that were slow; 0 after one that was not
}

// keepPulse runs while the replica is open.
func (s *Server) keepPulse(ctx context.Context) {
	p := &pulse{replica: s}
	for wait := time.Duration(0); background.Pause(ctx, wait) == nil; {
		wait = p.turn(ctx)
	}
}

// turn does what is due, and returns the time to the next turn.
func (p *pulse) turn(ctx context.Context) time.Duration {
	f := &p.replica.following
	began := localcache.Now()
	silence := f.beats.silence(began)
	switch {
	case !f.isUp():
		p.term = ""
		return beatInterval // so that the next link has not been silent for long when it is looked at
	case p.term != "":
	case silence < beatLife:
		return beatLife - silence + spread(beatSpread)
	default:
		p.term, p.number, p.held, p.slowSince = cryptorand.Text()[:10], 0, false, 0
	}
	if !p.write(ctx) {
		p.term = ""
		return beatRest + spread(beatRest)
	}
	if p.staysSlow(began) {
		p.term = ""
		return beatLife + 2*beatSpread // time for another node to take over; if none does, this one writes again
	}
	return max(0, beatInterval-localcache.Now().Sub(began))
}

// staysSlow reports whether the writer's own round trips, to the primary or to the replica, have been slow for beatRest. The lag of the replica does not
// count, because it is the same for every writer.
func (p *pulse) staysSlow(began localcache.Instant) bool {
	now, answered := localcache.Now(), p.replica.Status().Answered
	if now.Sub(began) <= beatDelay && (answered.IsZero() || time.Since(answered) <= beatDelay) {
		p.slowSince = 0
	} else if p.slowSince == 0 {
		p.slowSince = now
	}
	return p.slowSince != 0 && now.Sub(p.slowSince) > beatRest
}

// spread returns a random time up to a limit, for one of many nodes that wait for the same thing. Few get a short time, and more and more a longer one. So,
// however many there are, the first comes a while before the others, and these hear of it.
func spread(limit time.Duration) time.Duration {
	const most = 10_000
	return time.Duration(float64(limit) * math.Log(1+rand.Float64()*(most-1)) / math.Log(most))
}

// errNoBeats is why a link to a replica is given up whose primary does not answer.
var errNoBeats = errors.New("the primary accepts no replication heartbeats")

// write writes a beat, and reports whether this node is to go on.
func (p *pulse) write(ctx context.Context) bool {
	primary, f := p.replica.Primary, &p.replica.following
	within, cancel := context.WithTimeout(ctx, primary.pool.linkDeadline())
	defer cancel()
	var written int64
	err := Repeat(within, func() (err error) {
		p.number++ // also after a failure: the beat may have been executed
		b := f.beats.next(p.term, p.number)
		if b.replica == "" {
			return conn.ErrNoRunID
		}
		tag, err := p.noteSlots(within, &b)
		if err != nil {
			return err
		}
		written, err = primary.guard.Once(within, func(build rueidis.Builder, run string) rueidis.Completed {
			of := p.replica.Node.Address + ":" + b.replica + tag
			return build.Eval().Script(beatScript).Numkeys(2).Key(beatLease+of, BeatPrefix+of+":"+shortRun(run)+":").
				Arg(p.term, strconv.FormatInt(beatLife.Milliseconds(), 10), b.ofWriter()).Build()
		}).AsInt64()
		if moves(err) {
			p.onTheMove++
		}
		return err
	}, func(err error) bool {
		return moves(err) || IsNetworkError(err) && !errors.Is(err, conn.ErrNoRunID)
	})
	reason, _ := RefusalOf(err)
	switch {
	case err == nil:
		p.held = written == 1
		return p.held
	case reason == Busy, reason == cluster, moves(err):
		return p.held
	case ctx.Err() != nil, conn.ReadOnly(err):
	case errors.Is(err, conn.ErrNoRunID):
		if primary.Shard.Live() { // else the connections are about to lead elsewhere
			p.report(ctx, err)
		}
	case IsReply(err):
		p.report(ctx, err)
	case f.beats.silence(localcache.Now()) < beatLife:
		return p.held // the primary is well, and only the way to it is not
	case primary.follows.Load() == p.replica:
		primary.doubt(fmt.Errorf("%w: %w", errNoBeats, primary.pool.Secrets.Redact(err)))
	}
	return false
}

// noteSlots has a beat of a cluster say which slots the primary owns. It returns the hash tag of one of them, by which the primary takes the beat.
func (p *pulse) noteSlots(ctx context.Context, b *beat) (tag string, err error) {
	primary := p.replica.Primary
	if primary.Node.ID == "" {
		return "", nil
	}
	owned, err := primary.askSlots(ctx)
	if err != nil {
		return "", err
	}
	if tag = owned.tag(p.onTheMove); tag == "" {
		p.onTheMove = 0
		return "", errSlotless
	}
	b.slots = owned.sum()
	return tag, nil
}

// errSlotless is why a node of a cluster cannot take beats.
var errSlotless = errors.New("the node owns no slots")

// moves reports whether a slot that belongs to a key is on its way to another node, or has gone there.
func moves(err error) bool {
	reply, ok := errors.AsType[*rueidis.RedisError](err)
	if !ok {
		return false
	}
	code, _, _ := strings.Cut(reply.Error(), " ")
	return code == "MOVED" || code == "ASK" || code == "TRYAGAIN"
}

// report logs why there may be no beats, once for each reason.
func (p *pulse) report(ctx context.Context, err error) {
	const message = "nearcache: replication heartbeats cannot be written, so no replica can be followed; the user needs +eval, +info and ~" + beatKeys + "*"
	p.replica.pool.warnOnce(ctx, &p.reported, message, p.replica.Primary.Node.Address, err)
}
