package dropin

import (
	"time"
	"unsafe"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/wire/rueidismsg"
)

// The replies of a copy share its strings. So only HMGET and SMISMEMBER allocate, for their arrays.

const bytesPerElement = int64(unsafe.Sizeof(any(nil))) // of a result of whole.value

func (w *whole) has(field string) bool {
	_, ok := w.fields[field]
	return ok
}

// value returns the reply to a part, as go-redis would parse it.
func (w *whole) value(parts []string) any {
	switch partOf(parts) {
	case hget:
		if value, ok := w.fields[parts[2]]; ok {
			return value
		}
		return Absent{}
	case hmget:
		return lists.Map(parts[2:], func(field string) any { return w.fields[field] })
	case hexists, sismember:
		return w.has(parts[2])
	case smismember:
		return lists.Map(parts[2:], w.has)
	default:
		return w.count
	}
}

// message returns the reply to a part for rueidis, without an expiry.
func (w *whole) message(parts []string) rueidis.RedisMessage {
	switch partOf(parts) {
	case hget:
		return w.valueMessage(parts[2])
	case hmget:
		return rueidismsg.Array(lists.Map(parts[2:], w.valueMessage), true)
	case hexists, sismember:
		return w.existsMessage(parts[2])
	case smismember:
		return rueidismsg.Array(lists.Map(parts[2:], w.existsMessage), true)
	default:
		return rueidismsg.Integer(int64(len(w.fields)))
	}
}

func (w *whole) valueMessage(field string) rueidis.RedisMessage {
	if value, ok := w.fields[field].(string); ok {
		return rueidismsg.SharedString(value)
	}
	return rueidismsg.Null()
}

func (w *whole) existsMessage(field string) rueidis.RedisMessage {
	if w.has(field) {
		return rueidismsg.Integer(1)
	}
	return rueidismsg.Integer(0)
}

// equal reports whether the copy has the same reply to a part as Redis.
func (w *whole) equal(parts []string, reply *Reply, messages Messages) bool {
	if reply.Message != nil {
		return messages.Equal(w.message(parts), *reply.Message)
	}
	return equalValues(w.value(parts), reply.Value)
}

// valueFor returns the go-redis value of a reply that Lookup has returned for a command.
func (r *CachedReply) valueFor(parts []string) any {
	if w, ok := r.value.(*whole); ok {
		return w.value(parts)
	}
	return r.value
}

// MessageFor returns the rueidis message of a reply that Hit or Lookup has returned for a command and a ttl.
func (r *CachedReply) MessageFor(parts []string, ttl time.Duration) rueidis.RedisMessage {
	w, ok := r.value.(*whole)
	if !ok {
		return r.message
	}
	message := w.message(parts)
	rueidismsg.SetExpiry(&message, w.beganMilli+min(ttl, r.deadline.Sub(w.began)).Milliseconds())
	return message
}
