package servers

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"strconv"

	"github.com/go-nearcache/nearcache/internal/redis/resp"
	"github.com/go-nearcache/nearcache/tracking"
)

// Beats of a cluster. A link to a primary tells which slots the primary owns, and a link to a replica does not. So the writer asks the primary for its slots
// before each beat, and the beat holds a sum of the answer.
//
// A follower that hears another sum forgets everything that came from the primary, before its as-of time moves on. Then the follower asks the primary once which
// slots these are. Until that is known, L1 keeps nothing that comes from the primary.

// sumLength is the length of a sum in the name of a beat.
const sumLength = 16

// sum returns what a beat says of these slots. Later releases must compute the same.
func (s *slotSet) sum() string {
	words := make([]byte, 0, 8*len(s))
	for _, word := range s {
		words = binary.LittleEndian.AppendUint64(words, word)
	}
	hash := sha256.Sum256(words)
	return hex.EncodeToString(hash[:sumLength/2])
}

// tag returns a hash tag whose slot is one of these, in braces. It passes over the first such tags. It is "" if there seems to be none.
func (s *slotSet) tag(passOver int) string {
	for i := range ownKeyTries {
		if tag := strconv.Itoa(i); s.has(tracking.Slot(tag)) {
			if passOver--; passOver < 0 {
				return "{" + tag + "}"
			}
		}
	}
	return ""
}

// askSlots asks a node of a cluster which slots it owns by its own account. Another node that has come to its address does no harm: it redirects a beat in these slots.
func (s *Server) askSlots(ctx context.Context) (*slotSet, error) {
	reply, err := s.Redis.Do(ctx, s.Redis.B().ClusterSlots().Build()).ToAny()
	if err != nil {
		return nil, err
	}
	ranges, err := resp.ParseSlots(reply, s.Node.Address)
	owned := new(slotSet)
	for _, r := range ranges {
		if r.Primary.ID == s.Node.ID {
			owned.add(r.First, r.Last)
		}
	}
	return owned, err
}

// owned returns the slots of a server as whoever tells what changes there has told them; nil if they are not known.
func (s *Server) owned() *slotSet {
	if r := s.follows.Load(); r != nil {
		return r.owns.Load()
	}
	return s.owns.Load()
}

// passSlots reports whether a replica may take the place of who tells what changes now: its beats must say the same of the slots. The caller holds the replica's
// lock.
func (s *Server) passSlots(r *Server) bool {
	if s.Node.ID == "" {
		return true
	}
	owned := s.owned()
	if owned == nil || owned.sum() != r.following.beats.slots() {
		return false
	}
	r.owns.Store(owned)
	return true
}

// checkSlots drops what is known of the slots if the last beat says something else. The caller holds the lock.
func (s *Server) checkSlots() {
	if owned := s.owns.Load(); owned != nil && owned.sum() != s.following.beats.slots() {
		s.owns.Store(nil)
	}
}

// learnSlots asks a primary for its slots if beats have said that these are others. It reports whether the slots are known.
func (s *Server) learnSlots(ctx context.Context) bool {
	r := s.follows.Load()
	if r == nil || s.Node.ID == "" || r.owns.Load() != nil {
		return true
	}
	s.pool.watch.kicked.Give() // others own them
	ctx, cancel := context.WithTimeout(ctx, s.pool.RemoteTimeout)
	defer cancel()
	owned, err := s.askSlots(ctx)
	if err != nil {
		return false
	}
	r.following.mu.Lock()
	defer r.following.mu.Unlock()
	if owned.sum() != r.following.beats.slots() {
		return false // a beat is about to say so
	}
	r.owns.Store(owned)
	return true
}
