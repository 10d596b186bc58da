package replica

import (
	"context"
	cryptorand "crypto/rand"
	"errors"
	"math"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/wire/conn"
	"github.com/go-nearcache/nearcache/internal/wire/lua"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/topology"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// The timing of heartbeats.
const (
	Interval = 50 * time.Millisecond // between two heartbeats
	LeaseTTL = 6 * Interval          // after this long without a heartbeat, other nodes take over

	takeoverSpread = 4 * Interval    // spreads the nodes' attempts to become the heartbeat writer
	standbyTime    = 2 * time.Second // the least pause after a node has failed to be the writer
	slowRoundTrip  = 4 * Interval    // a slower writer steps down: its delay makes all followers staler
	maxTagTries    = 20_000          // limits hashTag; enough for a primary that owns one slot in 1,000
)

// A Follower is the node that a Writer belongs to, which gets its invalidations from the replica.
type Follower interface {
	// Status returns the state of the tracking connection to the replica.
	Status() tracking.Status
	// Connected reports whether that connection is live and wanted.
	Connected() bool
	// HeartbeatRefused is called when the primary does not let this user write heartbeats.
	HeartbeatRefused(ctx context.Context, err error)
	// PrimaryUnreachable is called when neither this node nor another has written a heartbeat for LeaseTTL.
	PrimaryUnreachable(err error)
}

// A Writer writes the replication heartbeats for one replica at its primary. Every follower runs a Writer, and a lease
// in Redis elects one of them. A Writer whose own round trips are slow lets another take over.
type Writer struct {
	Follower Follower
	Clock    *Clock
	Replica  string        // the replica's address
	Primary  tracking.Node // with an ID in a cluster
	Conn     *conn.Pinned  // to the primary
	Timeout  time.Duration // of one heartbeat

	term      string // "" while this node does not write
	number    int64
	hasLease  bool // this node held the writer's lease at the last reply
	slots     topology.StableSlots
	skipTags  int                // how many hash tags to skip for the heartbeat's key, because their slots moved
	slowSince localcache.Instant // when the round trips became slow; 0 after a quick heartbeat
}

// Run writes heartbeats, or waits to take over from another writer, until ctx ends.
func (w *Writer) Run(ctx context.Context) {
	for wait := time.Duration(0); background.Pause(ctx, wait) == nil; {
		wait = w.step(ctx)
	}
}

// step writes a heartbeat if one is due, and returns the time until the next step.
func (w *Writer) step(ctx context.Context) time.Duration {
	began := localcache.Now()
	switch silence := w.Clock.silence(began); {
	case !w.Follower.Connected():
		w.term = ""
		// Look again soon. After a long wait, a new connection to the replica could seem to get no heartbeats.
		return Interval
	case w.term != "":
	case silence < LeaseTTL:
		return LeaseTTL - silence + spread(takeoverSpread)
	default:
		w.term, w.number, w.hasLease, w.slowSince = cryptorand.Text()[:10], 0, false, 0
	}
	switch {
	case !w.write(ctx):
		w.term = ""
		return standbyTime + spread(standbyTime)
	case w.staysSlow(began):
		w.term = ""
		return LeaseTTL + 2*takeoverSpread // if no other node takes over, this one writes again
	}
	return max(0, Interval-localcache.Now().Sub(began))
}

// staysSlow reports whether round trips to the primary or the replica have been slow for standbyTime. The replica's lag
// is the same for every writer, and does not count.
func (w *Writer) staysSlow(began localcache.Instant) bool {
	now, answered := localcache.Now(), w.Follower.Status().Answered
	if now.Sub(began) <= slowRoundTrip && (answered.IsZero() || time.Since(answered) <= slowRoundTrip) {
		w.slowSince = 0
	} else if w.slowSince == 0 {
		w.slowSince = now
	}
	return w.slowSince != 0 && now.Sub(w.slowSince) > standbyTime
}

// spread returns a random delay up to limit, in which short delays are rare. So one of many nodes tries to become the
// writer well before the others, which then see its heartbeats and stay idle.
func spread(limit time.Duration) time.Duration {
	const maxNodes = 10_000
	return time.Duration(float64(limit) * math.Log(1+rand.Float64()*(maxNodes-1)) / math.Log(maxNodes))
}

// write writes a heartbeat, and reports whether this node stays the writer.
func (w *Writer) write(ctx context.Context) bool {
	limited, cancel := context.WithTimeout(ctx, w.Timeout)
	defer cancel()
	err := send.Retry(limited, func() error { return w.send(limited) }, func(err error) bool {
		return slotMoves(err) || reply.IsNetworkError(err) && !errors.Is(err, conn.ErrNoRunID)
	})
	switch {
	case err == nil, slotMoves(err), reply.Is(err, reply.Busy, reply.Loading, reply.ClusterDown, reply.MasterDown):
		return w.hasLease
	case ctx.Err() != nil, reply.IsFromReplica(err):
	case errors.Is(err, conn.ErrNoRunID), reply.IsError(err):
		w.Follower.HeartbeatRefused(ctx, err)
	case w.Clock.silence(localcache.Now()) < LeaseTTL:
		return w.hasLease // heartbeats still arrive, so the primary is up, although this write failed
	default:
		w.Follower.PrimaryUnreachable(err)
	}
	return false
}

func (w *Writer) send(ctx context.Context) error {
	w.number++ // also after a failure, because that heartbeat may have been executed
	h := w.Clock.next(w.term, w.number)
	if h.replica == "" {
		return conn.ErrNoRunID
	}
	name := w.Replica + ":" + h.replica
	if w.Primary.ID != "" {
		owned, err := w.slots.Ask(ctx, w.Conn.FailFast(), w.Primary)
		if err != nil {
			return err
		}
		tag := hashTag(owned, w.skipTags)
		if tag == "" {
			w.skipTags = 0
			return errors.New("the node owns no slots")
		}
		name, h.slots = name+tag, checksum(owned)
	}
	written, err := w.Conn.Once(ctx, func(b rueidis.Builder, runID string) rueidis.Completed {
		return b.Eval().Script(lua.Heartbeat).Numkeys(2).Key(leasePrefix+name, HeartbeatPrefix+name+":"+shortRunID(runID)+":").
			Arg(w.term, strconv.FormatInt(LeaseTTL.Milliseconds(), 10), h.suffix()).Build()
	}).AsInt64()
	if err == nil {
		w.hasLease = written == 1
	} else if slotMoves(err) {
		w.skipTags++
	}
	return err
}

func slotMoves(err error) bool { return reply.Is(err, reply.Moved, reply.Ask, reply.TryAgain) }

// hashTag returns a hash tag in braces for one of the slots, after skipping some. It returns "" if it finds none.
func hashTag(slots *topology.SlotSet, skip int) string {
	for i := range maxTagTries {
		if tag := strconv.Itoa(i); slots.Has(tracking.Slot(tag)) {
			if skip--; skip < 0 {
				return "{" + tag + "}"
			}
		}
	}
	return ""
}
