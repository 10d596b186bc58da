package kafka_test

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// cleanup ends what tests share.
var cleanup = func() {}

func TestMain(m *testing.M) {
	testutil.Parallel(4)
	leakcheck.Main(leakcheck.SuiteFunc(func() int {
		code := m.Run()
		cleanup()
		return code
	}))
}
