package keycodec

import "strings"

// LooksLikePattern reports whether a prefix was probably written for SCAN or KEYS, as "user:*" or "user:*:cart" is.
// A * within a word may well be meant literally.
func LooksLikePattern(prefix string) bool {
	return strings.HasSuffix(prefix, "*") || strings.Contains(prefix, ":*:")
}
