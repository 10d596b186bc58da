package broadcast_test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// TestBusWorksAlone: a program that uses only the bus links neither the cache nor ristretto.
func TestBusWorksAlone(t *testing.T) {
	t.Parallel()
	packages := strings.Fields(string(must1[[]byte](t)(exec.CommandContext(t.Context(), "go", "list", "-deps", ".").Output())))
	if !slices.Contains(packages, "github.com/redis/rueidis") {
		t.Fatalf("go list names only %q", packages)
	}
	for _, name := range packages {
		if name == "github.com/go-nearcache/nearcache" || strings.Contains(name, "ristretto") {
			t.Errorf("broadcast depends on %s", name)
		}
	}
}
