package stdjson

import (
	"bytes"
	"unicode/utf8"
)

const escapedReplacement = `\ufffd`

// MayHaveReplacedBytes reports whether JSON may decode to another string than the one that was encoded.
// encoding/json replaces invalid UTF-8 with U+FFFD. Go 1.26 escapes that character, and Go 1.27 does not.
func MayHaveReplacedBytes(data []byte) bool {
	// bytes.ContainsRune would find the last two as well, but it decodes every character.
	return bytes.Contains(data, []byte(escapedReplacement)) ||
		bytes.Contains(data, []byte(string(utf8.RuneError))) || !utf8.Valid(data)
}
