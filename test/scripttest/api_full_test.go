//go:build full

package scripttest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// scripts/api accepts additions, and names each change that breaks a program or another module of a release.
func TestAPI(t *testing.T) {
	t.Parallel()
	folder := t.TempDir()
	for _, file := range []string{"scripts/api", "scripts/releases", "scripts/modules", "tools/go.mod", "tools/go.sum", "internal/testenv/structfields/main.go"} {
		write(t, filepath.Join(folder, file), read(t, "../../"+file), 0o755)
	}
	write(t, filepath.Join(folder, "go.mod"), "module "+path+"\n\ngo 1.26.0\n", 0o644)
	write(t, filepath.Join(folder, "scripts/boundary"), "#!/bin/sh\necho internal/stable\n", 0o755)
	write(t, filepath.Join(folder, "checks/only_test.go"), "package checks\n", 0o644)
	declare := func(public, stable, private string) {
		write(t, filepath.Join(folder, "cache.go"), "package cache\n"+public, 0o644)
		write(t, filepath.Join(folder, "internal/stable/stable.go"), "package stable\n"+stable, 0o644)
		write(t, filepath.Join(folder, "internal/private/private.go"), "package private\n"+private, 0o644)
	}
	declare("func Old() {}; type Open struct{ A int }; type Generic[V any] struct{ A V }; type Closed struct{ A, b int }", "func F(int) {}; type S struct{ A int }", "func F() {}; type S struct{ A int }")
	for _, args := range [][]string{{"init", "-q"}, {"config", "maintenance.auto", "false"}, {"add", "-A"}, {"commit", "-q", "-m", "Release"}} {
		if output, err := run(t, folder, environment, "git", args...); err != nil {
			t.Fatalf("git %v: %v: %s", args, err, output)
		}
	}

	if err := os.RemoveAll(filepath.Join(folder, "checks")); err != nil {
		t.Fatal(err)
	}
	declare("func Old() {}; type Open struct{ A int }; type Generic[V any] struct{ A V }; type Closed struct{ A, b, c int }; type New struct{ a int }",
		"func F(int) {}; func G() {}; type S struct{ A int }", "type S struct{ A, b int }")
	if output, err := run(t, folder, environment, "scripts/api", "HEAD"); err != nil || !strings.Contains(output, "1 modules and 1 internal packages") {
		t.Errorf("compatible changes: %v: %s", err, output)
	}

	declare("type Open struct{ A, b int }; type Generic[V any] struct{ A, b V }; type Closed struct{ A, b int }", "func F(string) {}; type S struct{ A, b int }", "")
	output, err := run(t, folder, environment, "scripts/api", "HEAD")
	for _, want := range []string{"Old: removed", ".Open: gained an unexported field", ".Generic: gained", "stable.S: gained", "package internal/stable breaks", "F: changed from func(int) to func(string)"} {
		if err == nil || !strings.Contains(output, want) {
			t.Errorf("%v: it says %q; want %q", err, output, want)
		}
	}
}
