package tracking

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// CheckPrefixes requires at least one prefix, and rejects a prefix that is empty, repeated, or begins with another. The error names
// the prefix. The server also refuses overlapping prefixes, but up to Redis 7.4 and Valkey 9.0 it then replies twice, which breaks
// every client. Such prefixes must therefore never be sent.
func CheckPrefixes(prefixes []string) error {
	if len(prefixes) == 0 {
		return errors.New("tracking: no prefixes: name the prefixes of the keys to track, such as \"user:\"")
	}
	sorted := slices.Sorted(slices.Values(prefixes))
	for i, prefix := range sorted {
		if prefix == "" {
			return errors.New("tracking: a prefix is empty: it would push every write on the server; name the prefixes of the keys to track")
		}
		if i == 0 {
			continue
		}
		// Strings with a given prefix sort directly after it, so every overlap shows between neighbors.
		switch before := sorted[i-1]; {
		case prefix == before:
			return fmt.Errorf("tracking: prefix %q is given twice: drop one", prefix)
		case strings.HasPrefix(prefix, before):
			return fmt.Errorf("tracking: prefix %q begins with prefix %q: drop %q, which the other covers", prefix, before, prefix)
		}
	}
	return nil
}
