package microbench_test

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
