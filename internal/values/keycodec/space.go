package keycodec

import (
	"fmt"
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/errs"
)

// MaxBytes is the longest key that Redis accepts.
const MaxBytes = 512 << 20

// Reserved marks the library's own keys and values in Redis. No item's key may contain it.
const Reserved = "\x00nearcache\x00"

const (
	// TaggedItems follows Config.Prefix in the Redis keys of a tagged cache's items.
	TaggedItems = "item:"

	// Unlocated replaces the generations in such a key, in the name of the item's pending deletion.
	Unlocated = Reserved + "item\x00"
)

// A Space is the set of keys of one cache. A key in Redis is Prefix followed by the cache's key.
type Space struct {
	Cache  string // the name, for errors
	Prefix string

	// Hidden is the number of bytes in each cache key before the user's key. Tagged caches put the generation of their
	// tags there.
	Hidden int
}

// Full returns the key in Redis.
func (s Space) Full(key string) string { return s.Prefix + key }

// User returns a cache key without its hidden bytes, as callbacks, errors and events show it.
func (s Space) User(key string) string {
	if len(key) < s.Hidden { // another program has written this key under the cache's prefix
		return key
	}
	return key[s.Hidden:]
}

// Check returns ErrInvalidKey if a key is empty or too long for Redis, or could be mistaken for one of the library's
// own keys.
func (s Space) Check(key string) error {
	switch {
	case key == "":
		return fmt.Errorf("%w: it is empty: the key in Redis would be the bare prefix %q of the cache %q", errs.ErrInvalidKey, s.Prefix, s.Cache)
	case len(key) > MaxBytes-len(s.Prefix):
		return fmt.Errorf("%w: it has %d bytes, and Redis takes 512 MB with the prefix", errs.ErrInvalidKey, len(key))
	case s.reserves(key):
		return fmt.Errorf("%w: %.100q contains the bytes %q, which mark the library's own keys: escape or hash it", errs.ErrInvalidKey, s.Prefix+s.User(key), Reserved)
	}
	return nil
}

// reserves reports whether Reserved is in the key, or begins in the prefix and ends in the key.
func (s Space) reserves(key string) bool {
	if strings.IndexByte(key, 0) < 0 {
		return false
	}
	seam := s.Prefix[max(len(s.Prefix)-len(Reserved), 0):] + key[:min(len(key), len(Reserved))]
	return strings.Contains(key, Reserved) || strings.Contains(seam, Reserved)
}
