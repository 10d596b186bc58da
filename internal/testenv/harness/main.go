package harness

import (
	"os"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// Main is the TestMain of every package that uses the harness. It fails the run if a goroutine outlives the tests.
func Main(suite leakcheck.Suite) {
	if os.Getenv(childVariable) != "" {
		os.Exit(runChild())
	}
	testutil.Parallel(16)
	leakcheck.Main(suite)
}
