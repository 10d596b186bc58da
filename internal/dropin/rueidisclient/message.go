package rueidisclient

import (
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/rueidismsg"
	"github.com/go-nearcache/nearcache/localcache"
)

// messages measures, compares and builds rueidis replies for package dropin. It implements dropin.Messages.
type messages struct{}

func (messages) Size(message rueidis.RedisMessage) int64 { return rueidismsg.Size(&message) }

func (messages) Equal(a, b rueidis.RedisMessage) bool { return rueidismsg.Equal(&a, &b) }

func (messages) Copy(message rueidis.RedisMessage, deadline localcache.Instant) rueidis.RedisMessage {
	return rueidismsg.Cached(&message, unixMilli(deadline))
}

func (messages) Integer(n int64, deadline localcache.Instant) rueidis.RedisMessage {
	message := rueidismsg.Integer(n)
	rueidismsg.SetExpiry(&message, unixMilli(deadline))
	return message
}

func (messages) UnixMilli(i localcache.Instant) int64 { return unixMilli(i) }

func unixMilli(i localcache.Instant) int64 {
	return time.Now().Add(i.Sub(localcache.Now())).UnixMilli()
}
