package replica

import (
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// One replica answers INFO several times. Each answer has the fields of a sound replica, except those that it names.
func TestMirrorsCheck(t *testing.T) {
	t.Parallel()
	const sound = "master_replid:a slave_read_only:1 unexpected_error_replies:0 evicted_keys:0 sync_full:0 sync_partial_ok:0"
	type answer struct{ fields, flaw string }
	for name, answers := range map[string][]answer{
		"writable for a while":    {{"", ""}, {"slave_read_only:0", "replica-read-only"}, {"", ""}},
		"refuses a write":         {{"unexpected_error_replies:1", "unexpected_error_replies"}},
		"does not say":            {{"unexpected_error_replies:", "unexpected_error_replies"}},
		"evicted before the link": {{"evicted_keys:3", "evicted_keys"}},
		"evicted as a primary":    {{"evicted_keys:3 sync_full:1", ""}, {"evicted_keys:9 sync_partial_ok:1 master_replid:b", ""}},
		"a former primary evicts, until it restarts": {
			{"evicted_keys:3 sync_full:1", ""}, {"evicted_keys:4 sync_full:1", "evicted_keys"}, {"evicted_keys:4 sync_full:1", "evicted_keys"},
			{"", ""}, {"evicted_keys:1 sync_full:1", "evicted_keys"},
		},
	} {
		var m Checks
		for i, a := range answers {
			err := m.Check("replica", reply.Info(strings.Join(strings.Fields(a.fields+" "+sound), "\r\n")))
			if (err != nil) != (a.flaw != "") || err != nil && !strings.Contains(err.Error(), a.flaw) {
				t.Errorf("%s: answer %d: %v", name, i, err)
			}
		}
	}
}
