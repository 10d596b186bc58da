package broadcast

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestMain(m *testing.M) {
	testutil.Parallel(6)
	goleak.VerifyTestMain(m,
		// A cluster client of rueidis that was about to look at the topology sleeps out its second after Close.
		goleak.IgnoreAnyFunction("github.com/redis/rueidis.(*call).DelayDo.func1"))
}
