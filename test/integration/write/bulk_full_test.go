//go:build full

package write_test

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// The work for each pending deletion does not grow with their number. The test measures the CPU time of the process, so it runs alone.
func TestSetManyWhileDeletionsWait(t *testing.T) {
	const few, factor = 12_500, 8
	if small, large := costOfFailedWrites(t, few), costOfFailedWrites(t, factor*few); large > 3*factor*small {
		t.Errorf("%d items take %v, and %d times as many take %v", few, small, factor, large)
	}
}

// costOfFailedWrites returns the CPU time of writing n items twice while Redis is away.
func costOfFailedWrites(t *testing.T, n int) time.Duration {
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache := StringCache(t, client, NewSource(nil).Load)
	server.Kill()
	AwaitDown(t, client)
	items := make(map[string]string)
	for i := range n {
		items[fmt.Sprintf("%020d", i)] = "v"
	}
	before := cpuTime(t)
	for range 2 {
		if err := cache.SetMany(t.Context(), items); err == nil {
			t.Error("a server that is gone has taken the items")
		}
	}
	cost := cpuTime(t) - before
	Check(t, server.Restart(t.Context())) // Close waits for it
	CloseNode(t, client)
	return cost
}

func cpuTime(t *testing.T) time.Duration {
	var usage syscall.Rusage
	Check(t, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
