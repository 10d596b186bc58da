package keycodec

import (
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// Text is a key or a prefix that survives JSON. encoding/json replaces bytes that are not UTF-8, so different keys
// would look the same. Text writes such a key as a quoted Go string instead: "user:\xff", quotes included. It also
// quotes a key that already looks like such a string.
type Text string

// MarshalText implements encoding.TextMarshaler.
func (t Text) MarshalText() ([]byte, error) {
	if key := string(t); !utf8.ValidString(key) || looksQuoted(key) {
		return strconv.AppendQuote(nil, key), nil
	}
	return []byte(t), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *Text) UnmarshalText(text []byte) error {
	*t = Text(text)
	if key, err := strconv.Unquote(string(text)); err == nil && looksQuoted(string(text)) {
		*t = Text(key)
	}
	return nil
}

func looksQuoted(key string) bool { return strings.HasPrefix(key, `"`) && strings.Contains(key, `\x`) }

// Texts converts keys or prefixes.
func Texts(keys []string) []Text {
	if keys == nil {
		return nil
	}
	return lists.Map(keys, func(key string) Text { return Text(key) })
}
