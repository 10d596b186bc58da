package stdjson

import (
	"bytes"
	"unicode/utf8"
)

const escapedReplacement = `\ufffd`

// MayHaveReplacedBytes reports whether JSON may decode to another string than the one that was encoded.
// encoding/json replaces invalid UTF-8 with U+FFFD. Go 1.26 escapes that character, and Go 1.27 does not.
func MayHaveReplacedBytes(data []byte) bool {
	return bytes.Contains(data, []byte(escapedReplacement)) || bytes.ContainsRune(data, utf8.RuneError)
}

// EscapeReplacements escapes U+FFFD in the output of json.Marshal, which Go 1.27 leaves unescaped in place of invalid
// UTF-8. Earlier releases of nearcache detect the lost bytes only by the escape.
func EscapeReplacements(data []byte) []byte {
	replacement := []byte(string(utf8.RuneError))
	if !V2 || !bytes.Contains(data, replacement) {
		return data
	}
	return bytes.ReplaceAll(data, replacement, []byte(escapedReplacement))
}
