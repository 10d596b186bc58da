package servers

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/resp"
)

const (
	// evictionLife is how long the answer about the eviction policy is believed. evictionRefusedLife is how long a refusal is.
	evictionLife        = 15 * time.Second
	evictionRefusedLife = 10 * time.Minute

	// fleetAsks is the least time from one question to the next of all nodes together, if they follow replicas: there may be thousands.
	fleetAsks = 20 * time.Millisecond

	// supposedNodes is how many nodes there are if the server does not tell.
	supposedNodes = 10
)

// Eviction is what a server has said of how it evicts. Only the goroutine that calls evictsByUse and touch uses it.
type Eviction struct {
	ByUse bool // it evicts what was not used for long, or seldom
	Nodes int  // that follow it
	until time.Time
}

// evictsByUse returns how many nodes follow the server if the server evicts by use, and otherwise 0. It asks the server now and then. again is when to call
// evictsByUse again.
func (s *Server) evictsByUse(ctx context.Context) (nodes int, again time.Duration) {
	if time.Now().After(s.eviction.until) && s.Redis != nil && !s.Away() {
		if answer, ok := s.AskEviction(ctx); ok {
			s.eviction = answer
		}
	}
	switch {
	case s.eviction.until.IsZero():
		return 0, unrest // the server has not answered yet
	case s.eviction.ByUse:
		nodes = s.eviction.Nodes
	}
	return nodes, evictionLife
}

// AskEviction asks the server how it evicts. It is not ok if the server does not answer.
func (s *Server) AskEviction(ctx context.Context) (answer Eviction, ok bool) {
	now := time.Now()
	ctx, cancel := context.WithTimeout(ctx, s.pool.RemoteTimeout)
	defer cancel()
	b := s.Redis.B
	answers := s.Redis.DoMulti(ctx, b().Info().Section("memory").Build(), b().Info().Section("clients").Build())
	memory, err := answers[0].ToString()
	clients, _ := answers[1].ToString()
	switch {
	case IsReply(err): // it does not say: better to tell it for nothing than not to
		return Eviction{ByUse: true, Nodes: supposedNodes, until: now.Add(evictionRefusedLife)}, true
	case err != nil:
		return Eviction{}, false
	}
	nodes, _ := strconv.Atoi(resp.InfoField(clients, "tracking_clients"))
	life := evictionLife
	if s.mayFollow() {
		// Nodes that follow replicas are not among them. Each has some connections, so that this is too many rather than too few.
		nodes, _ = strconv.Atoi(resp.InfoField(clients, "connected_clients"))
		life = max(life, time.Duration(nodes)*fleetAsks)
	}
	return Eviction{ByUse: byUse(memory), Nodes: max(nodes, 1), until: now.Add(life)}, true
}

// byUse reads the answer of INFO memory.
func byUse(memory string) bool {
	policy := resp.InfoField(memory, "maxmemory_policy")
	return resp.InfoField(memory, "maxmemory") != "0" && (strings.HasSuffix(policy, "-lru") || strings.HasSuffix(policy, "-lfu"))
}

// touch sends TOUCH for keys that the server owns, if the server evicts by use, and counts the outcome in r. TOUCH causes no invalidation. A failure is
// not retried: keys that are still read are noted again.
func (s *Server) touch(ctx context.Context, keys []string, r *Recency) {
	if !s.eviction.ByUse {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, s.pool.RemoteTimeout)
	defer cancel()
	parts := [][]string{keys}
	if s.pool.Slotted() {
		parts = slices.Collect(slices.Chunk(keys, 1)) // a command may have keys of one slot only
	}
	touches := make(rueidis.Commands, len(parts))
	for i, part := range parts {
		touches[i] = s.Redis.B().Touch().Key(part...).Build()
	}
	for i, answer := range s.Redis.DoMulti(ctx, touches...) {
		r.commands.Add(1)
		err := answer.Error()
		switch {
		case err == nil:
			r.told.Add(uint64(len(parts[i])))
		case s.Redirects(err):
		default:
			if reason, _ := RefusalOf(err); reason == Rights || reason == Other {
				r.refused.Add(1)
				s.eviction = Eviction{until: time.Now().Add(evictionRefusedLife)}
				s.pool.Warn(ctx, "nearcache: TOUCH failed, so Redis does not see L1 hits and may evict the hottest keys first: grant the user +touch", s.pool.Secrets.Redact(err))
			}
			return
		}
	}
}
