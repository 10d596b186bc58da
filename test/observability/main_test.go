package observability

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

// exampleDir holds the files under test.
const exampleDir = "../../examples/observability/"

// patience limits the wait for an expected event. It is long because the machine may be busy.
const patience = time.Minute

var check, eventually = testutil.Check, testutil.Eventually
