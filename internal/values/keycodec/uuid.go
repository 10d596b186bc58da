package keycodec

import (
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// SameUUIDs maps each requested key that values lacks to a key of values that only spells its UUIDs differently.
//
// No other variant of a key is sure to name the same item: a database that ignores case also returns the coupon "aB3"
// for the code "Ab3".
func SameUUIDs[V any](asked []string, values map[string]V) (returnedAs map[string]string) {
	var missing map[string][]string // by their usual spelling
	for _, key := range asked {
		if _, found := values[key]; found {
			continue
		}
		if usual, hasUUID := withUsualUUIDs(key); hasUUID {
			lists.Put(&missing, usual, append(missing[usual], key))
		}
	}
	if missing == nil {
		return nil
	}
	for returned := range values {
		usual, _ := withUsualUUIDs(returned)
		for _, key := range missing[usual] {
			lists.Put(&returnedAs, key, returned)
		}
	}
	return returnedAs
}

// uuidPattern has an x for each hexadecimal digit of a UUID.
const uuidPattern = "xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx"

// withUsualUUIDs returns a key with its UUIDs in lower case. Only a whole key counts as a UUID without its dashes.
func withUsualUUIDs(key string) (usual string, hasUUID bool) {
	if len(key) == 32 {
		if dashed := strings.Join([]string{key[:8], key[8:12], key[12:16], key[16:20], key[20:]}, "-"); isUUID(dashed) {
			key = dashed
		}
	}
	for from, to := 0, len(uuidPattern); to <= len(key); from, to = from+1, to+1 {
		if isUUID(key[from:to]) {
			key = key[:from] + strings.ToLower(key[from:to]) + key[to:]
			hasUUID = true
		}
	}
	return key, hasUUID
}

// isUUID takes a text with the length of uuidPattern.
func isUUID(text string) bool {
	for i := range len(uuidPattern) {
		allowed := "-"
		if uuidPattern[i] == 'x' {
			allowed = "0123456789abcdefABCDEF"
		}
		if strings.IndexByte(allowed, text[i]) < 0 {
			return false
		}
	}
	return true
}
