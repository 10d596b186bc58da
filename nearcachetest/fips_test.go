package nearcachetest_test

import (
	"crypto/fips140"
	"os"
	"os/exec"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// A script stores each load, and Redis names scripts by SHA-1. The mode is fixed when a process starts.
func TestFIPSOnlyMode(t *testing.T) {
	const mode = "fips140=only"
	if os.Getenv("GODEBUG") != mode {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestFIPSOnlyMode$")
		child.Env = append(os.Environ(), "GODEBUG="+mode)
		output, err := child.CombinedOutput()
		if err != nil {
			t.Errorf("%v: %s", err, output)
		}
		return
	}
	if !fips140.Enforced() {
		t.Fatal("the mode is not enforced")
	}
	virtualtime.Test(t, func(t *testing.T) {
		redis, source := nearcachetest.NewRedis(t), new(slot)
		source.set("loaded", nil)
		options := nearcache.Options{Prefixes: []string{"counted:"}}
		newCounted(t, redis.NewClient(t, options), source).reads(t, "loaded", 1)
		newCounted(t, redis.NewClient(t, options), source).reads(t, "loaded", 0)
	})
}
