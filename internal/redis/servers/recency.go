package servers

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
)

// Recency tells Redis which keys L1 answers for. Redis does not see those reads. Without being told, it would evict first what is read most. All nodes that
// follow a server share the work: the more there are, the less often each of them tells.
//
// Time is counted in turns. An entry of L1 knows the turn in which Redis last heard of its key. The first hit some turns later notes the key. So a hit costs
// one comparison, and the keys that are read most are noted first.
type Recency struct {
	// due is the first turn that is recent enough: Redis is told again of keys that it heard of before due. 0 stands for telling nothing. Every hit reads the
	// field.
	due atomic.Uint32
	_   [60]byte // and does not wait for those who write what follows

	turn atomic.Uint32 // written under the lock

	mu    sync.Mutex
	gap   uint32 // turns from one time that a key is told to the next
	keys  []string
	bytes int

	told, commands, refused atomic.Uint64
}

const (
	// recencyInterval is the time from one turn to the next, for all nodes together. The clock by which Redis ages keys ticks once a second.
	recencyInterval = 125 * time.Millisecond

	// longestRecencyInterval is the time between two turns of one node, however many there are.
	longestRecencyInterval = time.Minute

	// mostRecent is how many keys a turn has at the most, and mostRecentBytes how many bytes. If more keys are read, each is told less often.
	mostRecent      = 512
	mostRecentBytes = 64 << 10

	// longestGap is how many turns a key waits at most.
	longestGap = 256
)

// NewRecency returns one that tells nothing until Tell runs.
func NewRecency() *Recency {
	r := &Recency{gap: 1}
	r.turn.Store(longestGap) // so that the first due is not 0, whatever the gap
	return r
}

// Wants reports whether Redis should hear of the read of an entry. heard is the turn that the entry knows.
func (r *Recency) Wants(heard *uint32) bool { return atomic.LoadUint32(heard) < r.due.Load() }

// Now returns the turn for an entry that was read from Redis a moment ago.
func (r *Recency) Now() uint32 { return r.turn.Load() }

// Note takes in the key prefix+key, which L1 has answered for.
func (r *Recency) Note(prefix, key string, heard *uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.Wants(heard) {
		return // another reader was faster
	}
	atomic.StoreUint32(heard, r.turn.Load())
	size := len(prefix) + len(key)
	if size > mostRecentBytes {
		return
	}
	r.keys = append(r.keys, strings.Clone(prefix+key))
	r.bytes += size
	if len(r.keys) == mostRecent || r.bytes >= mostRecentBytes {
		r.due.Store(0)
	}
}

// take returns what was noted, and begins the next turn.
func (r *Recency) take() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	keys, turn := r.keys, r.turn.Add(1)
	switch full := len(keys) == mostRecent || r.bytes >= mostRecentBytes; {
	case full:
		r.gap = min(2*r.gap, longestGap)
	case len(keys) < mostRecent/4 && r.bytes < mostRecentBytes/4:
		r.gap = max(r.gap/2, 1)
	}
	r.keys, r.bytes = nil, 0
	r.due.Store(turn - r.gap + 1)
	return keys
}

// rest stops the noting until the next take.
func (r *Recency) rest() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.due.Store(0)
	r.keys, r.bytes = nil, 0
}

// Tell tells the servers, on a goroutine of its own.
func (r *Recency) Tell(ctx context.Context, pool *Pool) {
	for wait := recencyInterval; background.Pause(ctx, wait) == nil; {
		nodes := 0
		wait = evictionLife
		for _, s := range pool.All() {
			following, again := s.evictsByUse(ctx)
			nodes, wait = max(nodes, following), min(wait, again)
		}
		if nodes == 0 {
			r.rest()
			continue
		}
		keys := r.take()
		_ = Split(keys, pool.Owners(keys), func(s *Server, _ []int, part []string) error {
			s.touch(ctx, part, r)
			return nil
		})
		interval := min(time.Duration(nodes)*recencyInterval, longestRecencyInterval)
		wait = interval*3/4 + rand.N(interval/2) // so that the nodes do not keep step
	}
}

// RecencyCounts are what Redis was told: keys, in how many commands, and how many of these it refused.
type RecencyCounts struct{ Keys, Commands, Refused uint64 }

// Counts returns what Redis was told since the client was opened.
func (r *Recency) Counts() RecencyCounts {
	return RecencyCounts{Keys: r.told.Load(), Commands: r.commands.Load(), Refused: r.refused.Load()}
}
