package gossip_test

import (
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestMain(m *testing.M) {
	if os.Getenv(hostVariable) != "" {
		os.Exit(runHost())
	}
	testutil.Parallel(12)
	// memberlist does not wait for a probe that is under way when it is shut down; it ends with its own timeout.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"))
}
