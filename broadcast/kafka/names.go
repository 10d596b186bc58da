package kafka

import "github.com/go-nearcache/nearcache/broadcast/internal/plumbing"

// A Kafka topic name has up to 249 letters, digits, "-", "." and "_". These limits keep the prefix and the encoded bus
// topic within that length.
const (
	maxPrefix  = 60
	maxEncoded = 180
)

// encode turns a bus topic, which may contain any bytes, into a valid Kafka topic name of at most limit bytes.
// Different topics get different names, even though Kafka refuses two names that differ only in "." and "_".
//
// Letters, digits and "-" stay as they are. So does ".", unless it could collide with an escape. Any other byte becomes
// "_" and two hexadecimal digits. A name that is too long is cut, and ends in "__" and a hash of the whole name. No
// other name contains "__".
func encode(name string, limit int) string {
	keep := func(name string, i int) bool { return isPlain(name[i]) || name[i] == '.' && keepsDot(name[i+1:]) }
	return plumbing.Shorten(plumbing.Escape(name, '_', keep), name, "__", limit)
}

func isPlain(b byte) bool { return plumbing.Alphanumeric(b) || b == '-' }

// keepsDot reports whether a dot that is followed by rest can stay unescaped. Kafka treats "." and "_" as colliding, so
// ".2F", for example, would collide with the escape "_2F".
func keepsDot(rest string) bool {
	if rest == "" || !isPlain(rest[0]) {
		return false
	}
	return len(rest) < 2 || !isHex(rest[0]) || !isHex(rest[1])
}

func isHex(b byte) bool { return '0' <= b && b <= '9' || 'A' <= b && b <= 'F' }
