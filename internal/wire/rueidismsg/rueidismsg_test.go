package rueidismsg

import (
	"slices"
	"testing"

	"github.com/redis/rueidis"
)

// rueidis treats the result of Array like an array that it has read.
func TestArrayOf(t *testing.T) {
	text := String("text")
	for _, n := range []int{1, 2, 100} {
		for _, hit := range []bool{true, false} {
			values := make([]rueidis.RedisMessage, n)
			want := make([]string, n)
			for i := range values {
				values[i] = Null()
			}
			values[n-1], want[n-1] = text, "text"
			array := Array(values, hit)
			if got, err := array.AsStrSlice(); err != nil || !slices.Equal(got, want) {
				t.Errorf("%d values: %q, %v", n, got, err)
			}
			if array.IsCacheHit() != hit {
				t.Errorf("%d values: a hit: %t", n, array.IsCacheHit())
			}
			var copied rueidis.RedisMessage
			if err := copied.CacheUnmarshalView(array.CacheMarshal(nil)); err != nil {
				t.Fatal(err)
			}
			if got, err := copied.AsStrSlice(); err != nil || !slices.Equal(got, want) {
				t.Errorf("%d values, copied: %q, %v", n, got, err)
			}
		}
	}
	if err := Check(); err != nil {
		t.Error(err)
	}
}

func TestMessageLives(t *testing.T) {
	var message, copied rueidis.RedisMessage
	if message.CacheUnmarshalView([]byte{0, 0, 0, 0, 0, 0, 0, '+', 0, 0, 0, 0, 0, 0, 0, 2, 'O', 'K'}) != nil {
		t.Fatal("the serialized form of rueidis has changed")
	}
	const end = 1<<55 - 3
	copied = Cached(&message, end)
	if value, err := copied.ToString(); err != nil || value != "OK" || !copied.IsCacheHit() || copied.CachePXAT() != end {
		t.Errorf("%v, %v, ends at %d", &copied, err, copied.CachePXAT())
	}
	var raw rueidis.RedisMessage
	SetExpiry(&raw, end)
	if raw.IsCacheHit() || raw.CachePXAT() != end {
		t.Errorf("a message that is not from a cache: hit %v, ends at %d", raw.IsCacheHit(), raw.CachePXAT())
	}
	SetExpiry(&raw, 0)
	if raw != (rueidis.RedisMessage{}) {
		t.Error("more than the end was changed")
	}
}

// Each decoder imitates a version of rueidis with other private details.
func TestCheckRefusesOtherVersions(t *testing.T) {
	for name, other := range map[string]decoder{
		"refuses the format": func([]byte) rueidis.RedisMessage { return rueidis.RedisMessage{} },
		"panics":             func([]byte) rueidis.RedisMessage { panic("index out of range") },
		"longer expiry":      func(encoded []byte) rueidis.RedisMessage { return decode(encoded[1:]) },
		"little-endian numbers": func(encoded []byte) rueidis.RedisMessage {
			slices.Reverse(encoded[expiryBytes+1 : expiryBytes+headerBytes])
			return decode(encoded)
		},
		"expiry in another place": func(encoded []byte) rueidis.RedisMessage {
			clear(encoded[:expiryBytes])
			return decode(encoded)
		},
		"elements marked as hits": func(encoded []byte) rueidis.RedisMessage {
			message := decode(encoded)
			elements, _ := message.ToArray()
			for i := range elements {
				elements[i] = Cached(&elements[i], 0)
			}
			return message
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := inspect(other)
			if l.err == nil {
				t.Fatal("the check has passed")
			}
			message := l.array([]rueidis.RedisMessage{l.text('$', "a")}, true)
			l.setExpiry(&message, 1)
			if message != (rueidis.RedisMessage{}) {
				t.Error("a message was written after a failed check")
			}
		})
	}
}
