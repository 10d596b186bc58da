package tracking

import (
	"errors"
	"slices"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
)

// errPrefixes is the reason for dropping a connection that tracks outdated prefixes.
var errPrefixes = errors.New("other prefixes are to be followed")

// Follow replaces [Options.Prefixes]. A connection's prefixes are set only once, so a live connection is dropped as if it had
// failed, and the next one tracks the new prefixes. What the old connection has delivered remains correct.
//
// When Follow returns, the handler has been told of the loss, and no live connection has the old prefixes. A [Handler] must not
// call Follow. An error means invalid prefixes: see [CheckPrefixes].
func (t *Tracker) Follow(prefixes []string) error {
	if t.options.All {
		return errors.New("tracking: Follow: Options.All is set, and the tracker follows every key: open another one for some prefixes")
	}
	if err := CheckPrefixes(prefixes); err != nil {
		return err
	}
	t.delivery.Lock()
	t.prefixes = slices.Clone(prefixes)
	tc := t.current.Load()
	t.delivery.Unlock()
	if tc != nil && !slices.Equal(tc.prefixes, prefixes) {
		tc.fail(tc.transient(conn.StepPrefixes, errPrefixes, ""))
	}
	return nil
}

func (t *Tracker) followed() []string {
	t.delivery.Lock()
	defer t.delivery.Unlock()
	return t.prefixes
}
