package adapter

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/internal/lists"
)

// Misses are the misses of one command, one for each key. The caller sends their questions and then the command in one round trip.
// It then sets the answers, and calls Deliver if Redis has replied. It always calls End.
type Misses struct {
	client *dropin.Cache
	misses []*dropin.Miss
}

// Begin starts the misses of a command that Caches accepts. L1 keeps the replies for at most ttl.
func (c Cache) Begin(ctx context.Context, parts []string, ttl time.Duration) Misses {
	return Misses{c.client, c.client.BeginCommand(ctx, parts, ttl)}
}

// Declines reports whether L1 neither holds a key nor wants the reply to its GET. It has then counted the miss, which needs no Begin.
// The caller reports the [Effects] of the command, and calls CountReply.
func (c Cache) Declines(key string) bool { return c.client.Declines(key) }

// CountReply counts the reply to a GET that L1 has declined, unless that was an error.
func (c Cache) CountReply(absent bool) { c.client.CountReply(absent) }

// Len returns the number of keys.
func (s Misses) Len() int { return len(s.misses) }

// At returns the miss of key i.
func (s Misses) At(i int) Miss { return Miss{s.misses[i]} }

// Address returns the address of the cluster node that tracks the keys.
func (s Misses) Address() string { return s.misses[0].Server.Node.Address }

// NodeID returns the ID of that node, or "" if it is unknown.
func (s Misses) NodeID() string { return s.misses[0].Server.Node.ID }

// An Origin says which server has sent a reply.
type Origin int

// The origins.
const (
	Untracked    Origin = iota // possibly another server or database: L1 does not store the reply
	Tracked                    // the server and database of the tracking connection
	Unidentified               // possibly another node of the same cluster: L1 stores the reply briefly
)

// Deliver passes the replies to L1. reply returns the value for key i and its size in bytes, or nil for an error reply.
// If the miss fills L1, the value must share no memory with the caller's.
func (s Misses) Deliver(origin Origin, reply func(i int) (value any, size int64)) {
	var received dropin.Reply
	s.client.DeliverAll(s.misses, func(i int) *dropin.Reply {
		value, size := reply(i)
		if value == nil {
			return nil
		}
		received = dropin.Reply{Value: value, Size: size, Unidentified: origin == Unidentified}
		if m := s.misses[i]; m.Fills && origin != Untracked {
			received.Shard = m.Server.ShardFor(m.Key, true)
		}
		return &received
	})
}

// End ends the misses, with or without replies.
func (s Misses) End() {
	for _, m := range s.misses {
		s.client.End(m)
	}
}

// A Miss is a cacheable read of one key that goes to Redis.
type Miss struct{ miss *dropin.Miss }

// Fills reports whether L1 wants to store the reply. PTTL of the key must then precede the command.
func (m Miss) Fills() bool { return m.miss.Fills }

// SetPTTL sets the result of that PTTL.
func (m Miss) SetPTTL(milliseconds int64, err error) { m.miss.PTTL, m.miss.PTTLErr = milliseconds, err }

// Questions returns how many other commands must precede the command. They ask for the TTLs of fields.
func (m Miss) Questions() int { return len(m.miss.Questions) }

// Question returns the arguments of question i, and the position of its key.
func (m Miss) Question(i int) (args []any, keyAt int) {
	q := &m.miss.Questions[i]
	return lists.Map(q.Parts, func(part string) any { return part }), q.KeyAt
}

// SetAnswer sets the result of question i: an int64, a string, a []any of those, or nil. A nil reply is no error.
func (m Miss) SetAnswer(i int, answer any, err error) {
	q := &m.miss.Questions[i]
	q.Answer, q.Err = answer, err
}
