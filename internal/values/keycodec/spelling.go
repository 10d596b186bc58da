package keycodec

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/go-nearcache/nearcache/internal/base/errs"
)

// ErrSpelling wraps ErrNotFound, for an item that LoadMany has returned under a variant of its key, such as "ada" for
// "Ada". That happens if the database ignores case. The not-found result is not cached.
var ErrSpelling = fmt.Errorf("%w", errs.ErrNotFound)

// OtherSpellings returns an ErrSpelling for each requested key that is missing from values, but has a variant there,
// such as "ada" for "Ada".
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

// spelling normalizes a key, so that its variants compare equal. It keeps only letters and digits, in lower case,
// without leading zeros.
func spelling(key string) string {
	common := strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, key)
	return strings.TrimLeft(common, "0")
}
