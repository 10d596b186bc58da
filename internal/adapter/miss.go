package adapter

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/internal/lists"
)

// Misses are the L1 misses of one command, one for each key. The caller uses them in these steps:
//
//  1. Send the TTL queries of each [Miss] and then the command, in one round trip.
//  2. Pass the queries' results to SetPTTL and SetAnswer.
//  3. Call Deliver if Redis has replied.
//  4. Always call End.
type Misses struct {
	client *dropin.Cache
	misses []*dropin.Miss
}

// Begin starts the misses of a command for which Caches reports true. L1 caches the replies for at most ttl.
func (c Cache) Begin(ctx context.Context, parts []string, ttl time.Duration) Misses {
	return Misses{c.client, c.client.BeginCommand(ctx, parts, ttl)}
}

// Declines reports whether L1 does not hold a key, and will not store the reply to its GET. If so, Declines has counted
// the miss, and the caller skips Begin. The caller still reports the command's [Effects], and calls CountReply.
func (c Cache) Declines(key string) bool { return c.client.Declines(key) }

// CountReply adds a reply that Deliver does not get to the statistics, as after Declines. Do not call it for an error.
func (c Cache) CountReply(absent bool) { c.client.CountReply(absent) }

// Len returns the number of keys.
func (s Misses) Len() int { return len(s.misses) }

// At returns the miss of key i.
func (s Misses) At(i int) Miss { return Miss{s.misses[i]} }

// Address returns the address of the cluster node that owns the keys, and sends their invalidations.
func (s Misses) Address() string { return s.misses[0].Server.Node.Address }

// NodeID returns the ID of the cluster node that tracks the keys, or "" if the ID is unknown.
func (s Misses) NodeID() string { return s.misses[0].Server.Node.ID }

// An Origin says which server has sent a reply.
type Origin int

// The possible origins of a reply.
const (
	Untracked    Origin = iota // possibly another server or database: L1 does not store the reply
	Tracked                    // the server and database of the tracking connection
	Unidentified               // possibly another node of the same cluster: L1 stores the reply briefly
)

// Deliver passes the replies to L1. reply returns the value for key i and its size in bytes, or nil for an error reply.
// If L1 stores the value ([Miss.Fills]), the value must share no memory with the result that the user gets.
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

// End releases the misses. Call it whether or not Redis has replied.
func (s Misses) End() {
	for _, m := range s.misses {
		s.client.End(m)
	}
}

// A Miss is a cacheable read of one key that goes to Redis.
type Miss struct{ miss *dropin.Miss }

// Fills reports whether L1 will store the reply. The caller must then send PTTL for the key before the command.
func (m Miss) Fills() bool { return m.miss.Fills }

// SetPTTL sets the result of the PTTL that the caller sent for the key.
func (m Miss) SetPTTL(milliseconds int64, err error) { m.miss.PTTL, m.miss.PTTLErr = milliseconds, err }

// Questions returns how many extra commands the caller must send before the read. They ask for the TTLs of hash fields
// or set members, so that the cached reply expires with the first field or member.
func (m Miss) Questions() int { return len(m.miss.Questions) }

// Question returns the arguments of extra command i (see [Miss.Questions]), and the index of the key among them.
func (m Miss) Question(i int) (args []any, keyAt int) {
	q := &m.miss.Questions[i]
	return lists.Map(q.Parts, func(part string) any { return part }), q.KeyAt
}

// SetAnswer sets the result of extra command i (see [Miss.Questions]): an int64, a string, a []any of those, or nil. A
// nil reply is not an error.
func (m Miss) SetAnswer(i int, answer any, err error) {
	q := &m.miss.Questions[i]
	q.Answer, q.Err = answer, err
}
