package tracking

import (
	"errors"
	"slices"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
)

// errPrefixes is why a link is given up that does not follow the right prefixes.
var errPrefixes = errors.New("other prefixes are to be followed")

// Follow changes what is followed: these prefixes from now on, in place of [Options.Prefixes]. A server takes the prefixes of a connection only once. So a live
// link is given up as if its connection had failed, and the next one follows the new prefixes. What the old link has announced until then was right.
//
// The handler has been told of the loss when Follow returns, and no link that is live afterwards has the old prefixes. Like Fence, Follow must not be called from
// a [Handler]. The error is about the prefixes: see [CheckPrefixes].
func (t *Tracker) Follow(prefixes []string) error {
	if t.options.All {
		return errors.New("tracking: Follow: Options.All is set, and the tracker follows every key: open another one for some prefixes")
	}
	if err := CheckPrefixes(prefixes); err != nil {
		return err
	}
	t.delivery.Lock()
	t.prefixes = slices.Clone(prefixes)
	l := t.current.Load()
	t.delivery.Unlock()
	if l != nil && !slices.Equal(l.prefixes, prefixes) {
		l.fail(l.trouble(conn.StepPrefixes, errPrefixes, ""))
	}
	return nil
}

func (t *Tracker) followed() []string {
	t.delivery.Lock()
	defer t.delivery.Unlock()
	return t.prefixes
}
