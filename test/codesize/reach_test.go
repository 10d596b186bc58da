//go:build full

package codesize

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/testenv/sampleservice"
)

const module = "github.com/go-nearcache/nearcache"

var machineryFolders = []string{
	"tracking", "internal/redis", "internal/wire", "internal/cache/node", "internal/cache/refresh",
	"internal/reads/inflight", "internal/reads/loadcall", "internal/reads/predict", "internal/reads/deps",
}

var (
	// machinery matches the symbols that no package of a user needs to compile.
	machinery = regexp.MustCompile(`ristretto|nearcache/(` + strings.Join(machineryFolders, "|") + `)`)

	// setUp matches the symbols that only a package needs which opens a client or makes a cache. HashTrieMap is sync.Map.
	setUp = regexp.MustCompile(`HashTrieMap|nearcache/(localcache\.\(|broadcast|telemetry)`)
)

const reachRemedy = `A public type reaches it through a field, a method's signature or an inlined function.
Put that behind the type's interface (see Core in internal/cache/typed/core.go), or turn the method into a function.`

// The pattern of a folder that has moved would match nothing, and so forbid nothing.
func TestMachineryExists(t *testing.T) {
	for _, folder := range machineryFolders {
		if _, err := os.Stat("../../" + folder); err != nil {
			t.Error(err)
		}
	}
}

func TestUsersCompileNoInternalTypes(t *testing.T) {
	dependOnSources(t)
	var services []sampleservice.Service
	for _, l := range limits {
		services = append(services, sampleservice.Service{Library: l.library, Types: 1, Parent: thisPackage})
	}
	overlay, err := sampleservice.Write(t.TempDir(), services...)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range services {
		t.Run(s.Library.ID, func(t *testing.T) {
			forbid(t, overlay, s.ImportPath(sampleservice.Caches), machinery)
			forbid(t, overlay, s.ImportPath(sampleservice.Handler), machinery, setUp)
		})
	}
	t.Run("client", func(t *testing.T) { forbid(t, overlay, "./testdata/client", machinery, setUp) })
}

// forbid fails the test if a package compiles a function whose symbol matches one of the patterns.
func forbid(t *testing.T, overlay, pkg string, patterns ...*regexp.Regexp) {
	t.Helper()
	functions := functionsOf(t, overlay, pkg)
	if len(functions) == 0 {
		t.Fatalf("go tool nm shows no function in %s: adapt functionsOf to this version of Go", pkg)
	}
	for _, pattern := range patterns {
		for _, function := range functions {
			if pattern.MatchString(function) {
				t.Errorf("%s compiles %.300s\n%s", pkg, function, reachRemedy)
				break
			}
		}
	}
}

// functionsOf returns the symbols of the functions in a package's archive. Inlining can show internal types to the
// caller, so the public packages and the sample are compiled with it, whatever flags the test has.
func functionsOf(t *testing.T, overlay, pkg string) (functions []string) {
	t.Helper()
	args := []string{"list", overlay, "-export", "-f", "{{.Export}}"}
	for _, inlined := range []string{module, module + "/derived", module + "/mirror", thisPackage + "/...", pkg} {
		args = append(args, "-gcflags="+inlined+"=-dwarf=false")
	}
	if hasRaceDetector() {
		args = append(args, "-race")
	}
	archive := strings.TrimSpace(runGo(t, append(args, pkg)...))
	for line := range strings.Lines(runGo(t, "tool", "nm", archive)) {
		if _, symbol, isCode := strings.Cut(line, " T "); isCode {
			functions = append(functions, strings.TrimSpace(symbol))
		}
	}
	return functions
}
