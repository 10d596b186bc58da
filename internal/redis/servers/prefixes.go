package servers

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/tracking"
)

// The links follow Options.Prefixes, or a part of them: what is written often and read seldom can be left out while the client runs.
type prefixes struct {
	followed, tracked atomic.Pointer[[]string]

	telling sync.Mutex // held while the links are told to follow others, and while a replica becomes a candidate
}

// Followed returns the prefixes that the links follow, or soon will.
func (p *Pool) Followed() []string { return *p.prefixes.followed.Load() }

// Tracked returns the prefixes under which L1 may hold something.
func (p *Pool) Tracked() []string { return *p.prefixes.tracked.Load() }

// Track sets what Tracked returns. Every live link must follow these prefixes.
func (p *Pool) Track(prefixes []string) { p.prefixes.tracked.Store(&prefixes) }

// Follow has all links follow a part of Options.Prefixes. When it returns, no link is live that follows anything else. It is not for a pool that reads replicas.
func (p *Pool) Follow(prefixes []string) {
	if p.primaries != nil { // a server that is opened meanwhile is in the routing already, or comes to its own follow later
		p.primaries.mu.Lock()
		defer p.primaries.mu.Unlock()
	}
	p.prefixes.telling.Lock()
	defer p.prefixes.telling.Unlock()
	if slices.Equal(*p.prefixes.followed.Swap(&prefixes), prefixes) {
		return
	}
	for _, s := range p.All() {
		if s.Shard.Live() || s.Relinking() {
			s.relinkUntil.Store(int64(localcache.Now().Add(tracking.DefaultMaxBackoff + p.Redis.Dialer.Timeout)))
		}
		for _, from := range []*Server{s, s.candidate.Load(), s.follows.Load()} {
			if from != nil {
				from.follow()
			}
		}
	}
}

// follow has the server's own link follow what all links are to follow. It is called once more when there is a link: that may have changed while the link was made.
func (s *Server) follow() {
	link := s.linked.Load()
	if link == nil {
		return
	}
	if tracker, ok := (*link).(*tracking.Tracker); ok {
		_ = tracker.Follow(s.announced()) // which fails only for AllKeys, and that never changes
	}
}

// announced returns the prefixes of the server's own link: what all links are to follow, and the beats of a replica that is to tell what changes.
func (s *Server) announced() []string {
	followed := s.pool.Followed()
	if s.Primary == nil || !s.Primary.mayFollow() {
		return followed
	}
	beats := beatsOf(s.Node.Address)
	if slices.ContainsFunc(followed, func(prefix string) bool { return strings.HasPrefix(beats, prefix) }) {
		return followed
	}
	return append(slices.Clone(followed), beats)
}

// nominate makes a replica the one that is to tell what changes. Its link follows what all links are to follow.
func (s *Server) nominate(r *Server) {
	s.pool.prefixes.telling.Lock()
	defer s.pool.prefixes.telling.Unlock()
	if r != nil {
		r.follow()
	}
	s.candidate.Store(r)
}

// follows reports whether the links announce a key.
func (p *Pool) follows(key string) bool {
	return slices.ContainsFunc(p.Followed(), func(prefix string) bool { return strings.HasPrefix(key, prefix) })
}
