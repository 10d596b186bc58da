package keycodec

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/go-nearcache/nearcache/internal/errs"
)

// ErrSpelling is the ErrNotFound of an item that LoadMany has returned, but under another spelling of its key, such as "ada" for "Ada": databases compare
// without regard to case. Nobody remembers such an item as absent.
var ErrSpelling = fmt.Errorf("%w", errs.ErrNotFound)

// OtherSpellings returns, for keys that have no value, why that is if values has one under another spelling.
func OtherSpellings[V any](asked []string, values map[string]V) map[string]error {
	missing := make(map[string]string)
	found := 0
	for _, key := range asked {
		if _, ok := values[key]; ok {
			found++
		} else {
			missing[spelling(key)] = key
		}
	}
	if found == len(values) || len(missing) == 0 {
		return nil
	}
	others := make(map[string]error)
	for returned := range values {
		if key, ok := missing[spelling(returned)]; ok && key != returned {
			others[key] = fmt.Errorf("%w: LoadMany was asked for %.100q and has returned %.100q: it must return each item under the key that it was asked for", ErrSpelling, key, returned)
		}
	}
	return others
}

// spelling is what all spellings of a key have in common: letters and digits, but neither their case nor zeros in front.
func spelling(key string) string {
	common := strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, key)
	return strings.TrimLeft(common, "0")
}
