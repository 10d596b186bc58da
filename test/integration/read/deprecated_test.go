package read_test

import (
	"testing"

	"github.com/go-nearcache/nearcache"
)

func TestDeprecatedReadOptionsAreTheirSuccessors(t *testing.T) {
	//nolint:staticcheck // the deprecated names are the subject
	for old, successor := range map[nearcache.ReadOption]nearcache.Bypass{nearcache.SkipLocal(): nearcache.BypassL1, nearcache.SkipRemote(): nearcache.BypassRedis, nearcache.ReadOnly(): nearcache.NoStore} {
		if old != successor {
			t.Errorf("%v, want %v", old, successor)
		}
	}
}
