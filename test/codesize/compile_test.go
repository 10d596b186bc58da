//go:build full

package codesize

import (
	"os"
	"os/exec"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	// These imports make go test compile the dependencies first, so that the test finds them in the build cache.
	_ "github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/testenv/sampleservice"
	_ "github.com/go-nearcache/nearcache/mirror"
)

const thisPackage = "github.com/go-nearcache/nearcache/test/codesize"

// compile returns the code of the services' packages, apart from main, by import path.
//
// The dependencies keep the flags of this test, so the build cache has them. The services get fixed flags.
// Without inlining, the flags of the dependencies change their size by only about 1 %.
func compile(t *testing.T, services ...sampleservice.Service) map[string]code {
	t.Helper()
	overlay, err := sampleservice.Write(t.TempDir(), services...)
	if err != nil {
		t.Fatal(err)
	}
	args := []string{"build", overlay, "-gcflags=" + thisPackage + "/...=-S -l -race=false -dwarf=false"}
	if hasRaceDetector() {
		args = append(args, "-race")
	}
	for _, s := range services {
		args = append(args, s.ImportPath(sampleservice.Caches), s.ImportPath(sampleservice.Handler))
	}
	return parseListing(runGo(t, args...))
}

func hasRaceDetector() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// dependOnSources lists the library's directories, so that go test repeats the test after any edit in them.
// An edit of generic code may leave the test's own binary unchanged.
func dependOnSources(t *testing.T) {
	t.Helper()
	const ownDirectory = "{{if and .Module .Module.Main}}{{.Dir}}{{end}}"
	directories := runGo(t, "list", "-deps", "-f", ownDirectory, "../../derived", "../../mirror")
	for directory := range strings.Lines(directories) {
		if _, err := os.ReadDir(strings.TrimSpace(directory)); err != nil {
			t.Fatal(err)
		}
	}
}

func runGo(t *testing.T, args ...string) string {
	t.Helper()
	output, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
	if err != nil {
		const tail = 4000 // a listing has megabytes
		t.Fatalf("go %s: %v\n%s", args[0], err, output[max(0, len(output)-tail):])
	}
	return string(output)
}
