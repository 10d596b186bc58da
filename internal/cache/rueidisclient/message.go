package rueidisclient

import (
	"bytes"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/localcache"
)

// messages implements dropin.Messages.
type messages struct{}

func (messages) Size(message rueidis.RedisMessage) int64 { return sizeOf(&message) }

func (messages) Equal(a, b rueidis.RedisMessage) bool {
	if a.IsString() && b.IsString() { // MGET compares many, so without allocating
		first, _ := a.ToString()
		second, _ := b.ToString()
		return first == second
	}
	return bytes.Equal(a.CacheMarshal(nil)[expiryBytes:], b.CacheMarshal(nil)[expiryBytes:])
}

func (messages) Copy(message rueidis.RedisMessage, deadline localcache.Instant) rueidis.RedisMessage {
	return cached(&message, unixMilli(deadline))
}

func (messages) Integer(n int64, deadline localcache.Instant) rueidis.RedisMessage {
	message := integerOf(n)
	setExpiry(&message, unixMilli(deadline))
	return message
}

// sizeOf is what a message occupies besides itself. Elements are counted from above: nothing tells how many there are in a map without
// making one, and each takes nine bytes of the serialized form.
func sizeOf(message *rueidis.RedisMessage) int64 {
	size := int64(message.CacheSize())
	if message.IsArray() { // else ToArray takes the time to make an error
		elements, _ := message.ToArray()
		for i := range elements {
			size += sizeOf(&elements[i]) - int64(elements[i].CacheSize())
		}
		return size + int64(len(elements))*messageBytes
	}
	if message.IsMap() {
		size += size / 9 * messageBytes
	}
	return size
}

// cached returns a copy of a message as rueidis's cache would: marked as a hit, and expiring at pxat, in Unix milliseconds.
// The copy shares no memory with the message, which may be part of a much larger reply.
func cached(message *rueidis.RedisMessage, pxat int64) (copied rueidis.RedisMessage) {
	if copied.CacheUnmarshalView(message.CacheMarshal(nil)) != nil { // rueidis does not understand its own form
		copied = *message
	}
	setExpiry(&copied, pxat)
	return copied
}

func unixMilli(i localcache.Instant) int64 {
	return time.Now().Add(i.Sub(localcache.Now())).UnixMilli()
}
