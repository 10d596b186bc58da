package testutil

import (
	"encoding/binary"
	"strings"
)

// Unstamped returns the codec's output in a Redis value with a stamp, and any other value as it is. It knows plain
// JSON, and other codecs without Config.Version.
func Unstamped(stored string) string {
	const header, length = "\x00nearcache:versions\x00\x00", 28
	at := len(stored) - length
	if at <= 0 || strings.Trim(stored[at:], " \t\n\r") != "" {
		return stored
	}
	entry, versioned := strings.CutPrefix(stored[:at], header)
	if !versioned {
		return stored[:at]
	}
	n, size := binary.Uvarint([]byte(entry))
	if data := entry[size:]; uint64(len(data)) == n+2 {
		return data[:n]
	}
	return stored
}
