package keycodec

import (
	"strings"
	"unicode"
)

// LooksLikePattern reports whether a prefix was probably written for SCAN or KEYS, as "user:*" or "user:*:cart" is.
// A * within a word may well be meant literally.
func LooksLikePattern(prefix string) bool {
	return strings.HasSuffix(prefix, "*") || strings.Contains(prefix, ":*:")
}

// HasWildcard reports whether a * is a whole part of a key, as in "user:42:*" or "*:user:". It is stricter than
// LooksLikePattern, because a key comes from data, and may well end with a *.
func HasWildcard(key string) bool { return strings.Contains(":"+key+":", ":*:") }

// RepeatsPrefix reports whether an item's key probably includes its prefix by mistake, as "user:42" does under "user:".
func RepeatsPrefix(key, prefix string) bool {
	return strings.HasPrefix(key, prefix) && isDistinct(prefix)
}

// isDistinct reports whether a prefix has both a word and a separator, as "user:" does. A key may begin with a prefix
// such as "u" or "/" by chance, and IDs such as "user_2abc" are common.
func isDistinct(prefix string) bool {
	inWord := func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) || r == '_' }
	isSeparator := func(r rune) bool { return !inWord(r) }
	return strings.ContainsFunc(prefix, inWord) && strings.ContainsFunc(prefix, isSeparator)
}

// Separators are the characters that may end a prefix.
const Separators = ":/.|#"

// MayHavePrefix reports whether a key may be a Redis key whose prefix ends with a colon or with one of separators.
// The other separators are common in item keys, so they count only after a letter, unlike in "1.5" or "/about". A dot
// does not count in an email address.
func MayHavePrefix(key, separators string) bool {
	if strings.Contains(key, "@") {
		separators = strings.ReplaceAll(separators, ".", "")
	}
	last := strings.LastIndexAny(key, separators)
	return strings.Contains(key, ":") || last > 0 && strings.ContainsFunc(key[:last], unicode.IsLetter)
}

// LacksSeparator reports whether a prefix can end in the middle of an ordinary key. Two caches can then share a Redis
// key: the item "15" under "tenant:8" is the item "5" under "tenant:81". "_" and "-" occur in IDs and slugs too.
func LacksSeparator(prefix string) bool {
	return prefix != "" && !strings.ContainsAny(prefix[len(prefix)-1:], Separators)
}
