package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/sampleservice"
)

const (
	benchModule = "github.com/go-nearcache/nearcache/bench"
	megabyte    = 1e6
)

// A builder runs the go command on generated services. The working directory must be that of benchModule.
type builder struct{ scratch string }

// A buildCost is the cost of one go build.
type buildCost struct {
	seconds float64 // user and system time, with all child processes
	peakMB  float64 // of the largest compiler process
}

func (b builder) wrapper() string   { return filepath.Join(b.scratch, "peakmemory") }
func (b builder) memoryLog() string { return filepath.Join(b.scratch, "memory.log") }
func (b builder) binary() string    { return filepath.Join(b.scratch, "service") }

// goBuild runs go build with the compiler's defaults, and returns its CPU seconds.
func (b builder) goBuild(ctx context.Context, args ...string) (float64, error) {
	command := exec.CommandContext(ctx, "go", append([]string{"build"}, args...)...)
	// An empty GOFLAGS would not override a value from go env -w.
	command.Env = append(os.Environ(), "GOFLAGS=-buildvcs=false", "GOWORK=off", "GOGC=", "GOMEMLIMIT=",
		"PEAK_MEMORY_LOG="+b.memoryLog())
	output, err := command.CombinedOutput()
	if err != nil {
		return 0, fmt.Errorf("%v: %w\n%s", command, err, output)
	}
	return (command.ProcessState.UserTime() + command.ProcessState.SystemTime()).Seconds(), nil
}

// prepare builds the compiler's wrapper and the dependencies of the services.
func (b builder) prepare(ctx context.Context, cells buildCells) error {
	if _, err := b.goBuild(ctx, "-o", b.wrapper(), "./peakmemory"); err != nil {
		return fmt.Errorf("this suite must run in the directory bench: %w", err)
	}
	var imports []string
	for _, c := range cells {
		imports = append(imports, c.service.Imports()...)
	}
	_, err := b.goBuild(ctx, imports...)
	return err
}

// build measures one build of a service. It fails unless the compiler ran for exactly the expected packages.
func (b builder) build(ctx context.Context, s sampleservice.Service, expected ...string) (cost buildCost, err error) {
	overlay, err := sampleservice.Write(b.scratch, s)
	if err != nil {
		return cost, err
	}
	if err := os.WriteFile(b.memoryLog(), nil, 0o644); err != nil {
		return cost, err
	}
	toolexec := fmt.Sprintf("-toolexec='%s'", b.wrapper())
	cost.seconds, err = b.goBuild(ctx, overlay, toolexec, "-o", b.binary(), s.ImportPath(sampleservice.Main))
	if err != nil {
		return cost, err
	}
	compiled, peakMB, err := b.compilerRuns()
	if err != nil {
		return cost, err
	}
	if want := lists.Map(expected, s.ImportPath); !slices.Equal(compiled, want) {
		return cost, fmt.Errorf("the build compiled %v instead of %v, so its time is not valid", compiled, want)
	}
	cost.peakMB = peakMB
	return cost, nil
}

// compilerRuns returns the packages in the wrapper's log, and their highest peak of memory.
func (b builder) compilerRuns() (packages []string, peakMB float64, err error) {
	log, err := os.ReadFile(b.memoryLog())
	if err != nil {
		return nil, 0, err
	}
	for line := range strings.Lines(string(log)) {
		number, pkg, _ := strings.Cut(strings.TrimSpace(line), " ")
		if pkg == "" { // the go command asked for the compiler's version
			continue
		}
		peak, err := strconv.ParseFloat(number, 64)
		if err != nil {
			return nil, 0, err
		}
		packages = append(packages, pkg)
		peakMB = max(peakMB, peak/megabyte)
	}
	return packages, peakMB, nil
}

// strippedMB links a service without symbols and debug information, and returns its size.
func (b builder) strippedMB(ctx context.Context, s sampleservice.Service) (float64, error) {
	overlay, err := sampleservice.Write(b.scratch, s)
	if err != nil {
		return 0, err
	}
	_, err = b.goBuild(ctx, overlay, "-ldflags=-s -w", "-o", b.binary(), s.ImportPath(sampleservice.Main))
	if err != nil {
		return 0, err
	}
	info, err := os.Stat(b.binary())
	if err != nil {
		return 0, err
	}
	return float64(info.Size()) / megabyte, nil
}
