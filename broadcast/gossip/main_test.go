package gossip_test

import (
	"os"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestMain(m *testing.M) {
	if os.Getenv(hostVariable) != "" {
		os.Exit(runHost())
	}
	testutil.Parallel(12)
	leakcheck.Main(m)
}
