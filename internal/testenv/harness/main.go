package harness

import (
	"fmt"
	"os"
	"time"

	"go.uber.org/goleak"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// Main is the TestMain of every package that uses the harness. It fails the run if a goroutine outlives the tests.
func Main(m goleak.TestingM) {
	if os.Getenv(childVariable) != "" {
		os.Exit(runChild())
	}
	testutil.Parallel(16)
	code := m.Run()
	if code == 0 {
		if err := awaitGoroutines(); err != nil {
			fmt.Fprintln(os.Stderr, "goroutines outlive the tests:", err)
			code = 1
		}
	}
	os.Exit(code)
}

// leakGrace is how long goroutines may take to end. goleak alone waits for less than half a second.
const leakGrace = 5 * time.Second

func awaitGoroutines() error {
	for began := time.Now(); ; {
		last := time.Since(began) > leakGrace
		// The client of rueidis for a cluster looks at the topology up to a second after the end of a connection, its own end included, and
		// closes the connections to a node that has left after five.
		err := goleak.Find(
			goleak.IgnoreAnyFunction("github.com/redis/rueidis.(*call).DelayDo.func1"),
			goleak.IgnoreAnyFunction("github.com/redis/rueidis.(*clusterClient)._refresh.func2"))
		if err == nil || last {
			return err
		}
	}
}
