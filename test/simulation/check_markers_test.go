package simulation

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

func TestStoresMarkerSkipsEachDeclaredKey(t *testing.T) {
	t.Parallel()
	lease := l2.NewLease("")
	for name, test := range map[string]struct {
		command []string
		want    bool
	}{
		"a marker, with one key":   {[]string{"EVALSHA", "sha", "1", "k", "old", lease, "1000"}, true},
		"a marker, with two keys":  {[]string{"EVALSHA", "sha", "2", "k", "tombstone", "old", lease, "1000"}, true},
		"a value in a lease's key": {[]string{"EVALSHA", "sha", "2", "k", "tombstone", lease, "new", "1000"}, false},
	} {
		if got := storesMarker(test.command); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
