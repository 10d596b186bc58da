package dropin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// LiteralPrefixes accepts the patterns that mean a prefix, such as "user:*", and returns that prefix. It fails for
// other patterns, which would match no key.
func LiteralPrefixes(given []string) ([]string, error) {
	if !slices.ContainsFunc(given, func(prefix string) bool { return strings.Contains(prefix, "*") }) {
		return given, nil
	}
	prefixes := lists.Map(given, func(prefix string) string { return strings.TrimRight(prefix, "*") })
	for i, prefix := range prefixes {
		if prefix == "" || strings.Contains(prefix, "*") {
			return nil, fmt.Errorf("nearcache: the prefix %q is a pattern: "+
				"give the literal beginning of the keys, such as \"user:\", or nearcache.AllKeys", given[i])
		}
	}
	slices.Sort(prefixes)
	var outermost []string // drops nested prefixes: "user:" covers "user:admin:"
	for _, prefix := range prefixes {
		if !lists.UnderOneOf(prefix, outermost) {
			outermost = append(outermost, prefix)
		}
	}
	return outermost, nil
}
