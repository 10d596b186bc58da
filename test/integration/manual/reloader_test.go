package manual_test

import (
	"strings"
	"testing"
)

// Users copy the reloader from three places, and only the example program tests it under faults.
func TestEachReloaderIsTheTestedOne(t *testing.T) {
	t.Parallel()
	const tested = "examples/config-reload/reloader.go"
	_, afterImports, found := strings.Cut(read(t, tested), "\n)\n")
	if !found {
		t.Fatalf("%s has no import block", tested)
	}
	for _, name := range []string{"docs/messages.md", "broadcast/example_reload_test.go"} {
		if !strings.Contains(read(t, name), afterImports) {
			t.Errorf("the reloader in %s is out of date: copy it from %s", name, tested)
		}
	}
}
