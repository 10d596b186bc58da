package rueidisclient

import (
	"testing"

	"github.com/redis/rueidis"
)

func TestMessageLives(t *testing.T) {
	var message, copied rueidis.RedisMessage
	if message.CacheUnmarshalView([]byte{0, 0, 0, 0, 0, 0, 0, '+', 0, 0, 0, 0, 0, 0, 0, 2, 'O', 'K'}) != nil {
		t.Fatal("the serialized form of rueidis has changed")
	}
	const end = 1<<55 - 3
	copied = cached(&message, end)
	if value, err := copied.ToString(); err != nil || value != "OK" || !copied.IsCacheHit() || copied.CachePXAT() != end {
		t.Errorf("%v, %v, ends at %d", &copied, err, copied.CachePXAT())
	}
	var raw rueidis.RedisMessage
	setExpiry(&raw, end)
	if raw.IsCacheHit() || raw.CachePXAT() != end {
		t.Errorf("a message that is not from a cache: hit %v, ends at %d", raw.IsCacheHit(), raw.CachePXAT())
	}
	setExpiry(&raw, 0)
	if raw != (rueidis.RedisMessage{}) {
		t.Error("more than the end was changed")
	}
}
