package tracking

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/internal/redis/dial"
)

// CheckPrefixes requires at least one prefix, and rejects a prefix that is empty, repeated, or begins with another. The
// error names the prefix. The server also refuses overlapping prefixes. But up to Redis 7.4 and Valkey 9.0 it then
// replies twice, so later replies reach the wrong commands. Overlapping prefixes must therefore never be sent.
func CheckPrefixes(prefixes []string) error {
	if len(prefixes) == 0 {
		return errors.New("tracking: no prefixes: name the prefixes of the keys to track, such as \"user:\"")
	}
	sorted := slices.Sorted(slices.Values(prefixes))
	for i, prefix := range sorted {
		if prefix == "" {
			return errors.New("tracking: a prefix is empty: it would push every write on the server; " +
				"name the prefixes of the keys to track")
		}
		if i == 0 {
			continue
		}
		// Strings with a given prefix sort directly after it, so every overlap shows between neighbors.
		switch before := sorted[i-1]; {
		case prefix == before:
			return fmt.Errorf("tracking: prefix %q is given twice: drop one", prefix)
		case strings.HasPrefix(prefix, before):
			return fmt.Errorf("tracking: prefix %q begins with prefix %q: drop %q, which the other covers",
				prefix, before, prefix)
		}
	}
	return nil
}

// errPrefixes is the reason for dropping a connection that tracks outdated prefixes.
var errPrefixes = errors.New("other prefixes are to be followed")

// Follow replaces [Options.Prefixes]. A connection's prefixes are set only once, so a live connection is dropped as if
// it had failed, and the next one tracks the new prefixes. What the old connection has delivered remains correct.
//
// When Follow returns, the handler has been told of the loss, and no live connection has the old prefixes. A [Handler]
// must not call Follow. An error means that Options.All is set, or that the prefixes are invalid: see
// [CheckPrefixes].
func (t *Tracker) Follow(prefixes []string) error {
	if t.options.All {
		return errors.New("tracking: Follow: Options.All is set, and the tracker follows every key: " +
			"open another one for some prefixes")
	}
	if err := CheckPrefixes(prefixes); err != nil {
		return err
	}
	t.delivery.Lock()
	t.prefixes = slices.Clone(prefixes)
	tc := t.current.Load()
	t.delivery.Unlock()
	if tc != nil && !slices.Equal(tc.prefixes, prefixes) {
		tc.fail(tc.transient(dial.StepPrefixes, errPrefixes, ""))
	}
	return nil
}

func (t *Tracker) followed() []string {
	t.delivery.Lock()
	defer t.delivery.Unlock()
	return t.prefixes
}
