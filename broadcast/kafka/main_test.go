package kafka_test

import (
	"fmt"
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// cleanup ends what tests share.
var cleanup = func() {}

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	testutil.Parallel(4)
	code := m.Run()
	cleanup()
	if code == 0 {
		if err := goleak.Find(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	return code
}
