package broadcast

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/go-nearcache/nearcache/internal/testenv/exampletest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestMain(m *testing.M) {
	testutil.Parallel(6)
	goleak.VerifyTestMain(exampletest.With(m, exampletest.Redis),
		// After a REDIRECT, rueidis sleeps for 5 s before it closes its former connection.
		goleak.IgnoreAnyFunction("github.com/redis/rueidis.(*standalone).redirectToPrimary.func1"))
}
