package dropin

import (
	"encoding/binary"
	"maps"
	"reflect"
	"slices"
	"sync/atomic"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/localcache"
)

// A CachedReply is the reply to one command. Only its stamps and wasHit change once it is in an entry.
//
// go-redis and rueidis do not share replies, because they may use different protocol versions. Command names are in
// upper case for rueidis, and in lower case for go-redis.
type CachedReply struct {
	command   string // see commandOf
	deadline  localcache.Instant
	arrived   atomic.Int64 // when Redis last returned it with no lock or other reply in between, or 0: see order.go
	flags     atomic.Uint32
	size      int32 // of message or value, in bytes, at most math.MaxInt32
	value     any   // instead of message: the value of a go-redis command, Absent, or a *whole
	message   rueidis.RedisMessage
	confirmed risingStamp // the latest watermark at which L1 was seen to hold the reply
}

// The flags of a reply.
const (
	wasHit  = 1 << iota
	isBrief // the reply may change without an invalidation, so it is cached only for briefTTL
)

func (r *CachedReply) is(flag uint32) bool { return r.flags.Load()&flag != 0 }

func (r *CachedReply) mark(flag uint32) { r.flags.Or(flag) }

func (r *CachedReply) confirm(watermark stamp) { r.confirmed.raise(watermark) }

// setContent completes a reply that is not published yet.
func (r *CachedReply) setContent(from *Reply, messages Messages) {
	r.value = from.Value
	if from.Message != nil {
		r.message = messages.Copy(*from.Message, r.deadline)
	}
}

// Absent is the value of a nil reply.
type Absent struct{}

func (r *CachedReply) absent() bool {
	_, absent := r.value.(Absent)
	return absent || r.message.IsNil()
}

func (r *CachedReply) cost() int64 { return int64(r.size) + int64(len(r.command)) }

// Value returns the reply for go-redis. It is shared.
func (r *CachedReply) Value() any { return r.value }

// Message returns the reply for rueidis. It is shared.
func (r *CachedReply) Message() *rueidis.RedisMessage { return &r.message }

// Messages are the operations that depend on how rueidis represents a reply. The cache holds a message inline, because
// an interface value would add an allocation to each fill.
type Messages interface {
	// Size returns the heap bytes that a message points to.
	Size(rueidis.RedisMessage) int64
	// Equal reports whether two messages have the same content.
	Equal(a, b rueidis.RedisMessage) bool
	// Copy returns a deep copy that is marked as a hit.
	Copy(message rueidis.RedisMessage, deadline localcache.Instant) rueidis.RedisMessage
	// Integer returns an integer reply that is marked as a hit.
	Integer(n int64, deadline localcache.Instant) rueidis.RedisMessage
	// UnixMilli converts an instant to the unit of a message's expiry.
	UnixMilli(localcache.Instant) int64
}

// equal reports whether a reply to the same command has the same content.
func (r *CachedReply) equal(other *Reply, messages Messages) bool {
	if r.value != nil {
		return equalValues(r.value, other.Value)
	}
	return messages.Equal(r.message, *other.Message)
}

// equalValues is reflect.DeepEqual with fast paths for large replies. DeepEqual allocates twice for each key of a map.
func equalValues(a, b any) bool {
	switch a := a.(type) {
	case map[string]string:
		b, ok := b.(map[string]string)
		return ok && maps.Equal(a, b)
	case map[string]struct{}:
		b, ok := b.(map[string]struct{})
		return ok && maps.Equal(a, b)
	case []string:
		b, ok := b.([]string)
		return ok && slices.Equal(a, b)
	}
	return reflect.DeepEqual(a, b)
}

// commandOf encodes a command without its key, to tell the replies about one key apart. The result is the name, and
// each other argument with its length, so different commands never collide. For a command without other arguments, it
// is the name alone, and allocates nothing.
func commandOf(parts []string, at int) string {
	if len(parts) == 2 {
		return parts[0]
	}
	return string(appendCommand(make([]byte, 0, 128), parts, at))
}

func appendCommand(form []byte, parts []string, at int) []byte {
	form = append(form, parts[0]...)
	for i, part := range parts[1:] {
		if i+1 != at {
			form = append(form, 0)
			form = binary.LittleEndian.AppendUint32(form, uint32(len(part)))
			form = append(form, part...)
		}
	}
	return form
}
