// Command planted measures the power of the simulation. It plants faults in the library, and prints how long the simulation takes to find each.
// Run it with "make planted".
//
// It compiles the simulation once, with an overlay that contains all faults. An environment variable turns on one of them.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
)

var (
	limit  = flag.Duration("duration", 2*time.Minute, "how long to search for each fault")
	seed   = flag.Int("seed", 0, "the first seed (default: a random one)")
	option = flag.String("option", "", "search only the seeds with an option whose name begins with this (default: the fault's own)")
	only   = flag.String("run", "", "a regular expression that selects faults by name")
)

// controlTime limits the search without a fault, which shows that the overlay alone violates nothing.
const controlTime = 10 * time.Second

func main() {
	flag.Parse()
	if err := measure(); err != nil {
		fmt.Fprintln(os.Stderr, "planted:", err)
		os.Exit(1)
	}
}

func measure() error {
	pattern, err := regexp.Compile(*only)
	if err != nil {
		return fmt.Errorf("-run: %w", err)
	}
	selected := lists.Filter(faults, func(f fault) bool { return pattern.MatchString(f.name) })
	if len(selected) == 0 || *limit <= 0 || *seed < 0 {
		return errors.New("RUN must match a fault, DURATION must be positive, and SEED must not be negative, as in: make planted RUN=FailSafe DURATION=30s")
	}
	if *seed == 0 {
		*seed = 1 + rand.IntN(1<<30)
	}
	dir, err := os.MkdirTemp("", "nearcache-planted")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	binary, err := build(dir)
	if err != nil {
		return err
	}
	fmt.Printf("seeds from %d\n\n%-56s %6s %7s %7s  %s\n", *seed, "fault", "runs", "time", "CPU", "violated guarantee")
	control, err := search(binary, "none", *option, min(*limit, controlTime))
	if err != nil {
		return err
	} else if control.guarantee != "" {
		return fmt.Errorf("the simulation fails without a planted fault, so fix that first:\n%s", control.output)
	}
	found := 0
	for _, f := range selected {
		r, err := search(binary, f.name, cmp.Or(*option, f.option()), *limit)
		if err != nil {
			return err
		} else if r.guarantee != "" {
			found++
		}
	}
	fmt.Printf("\nfound %d of %d\n", found, len(selected))
	if found < len(selected) {
		return errors.New("a fault has survived: improve the generator or the checks of test/simulation")
	}
	return nil
}

// featureOptions are the options of the simulation that turn on a feature.
var featureOptions = []string{
	"RequireKeyTracking", "RequireBus", "FailSafe", "Tagged", "SourceLag", "ServeStale", "derived", "mirror", "session",
	"nested loader", "transaction", "NoMarkers", "failover", "LoadPerCall", "DetachedRefresh", "own loaders",
}

// option returns the first feature in the fault's name or file, or "". The search skips the seeds without it.
func (f fault) option() string {
	for _, name := range featureOptions {
		if strings.Contains(strings.ToLower(f.name+" "+f.file), strings.ToLower(name)) {
			return name
		}
	}
	return ""
}

// build compiles the simulation with all faults. The working directory is that of the simulation.
func build(dir string) (binary string, err error) {
	root, err := filepath.Abs("../..")
	if err != nil {
		return "", err
	}
	files, err := plant(root, faults)
	if err != nil {
		return "", err
	}
	overlay, err := writeOverlay(root, dir, files)
	if err != nil {
		return "", err
	}
	binary = filepath.Join(dir, "simulation.test")
	if output, err := exec.Command("go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", binary, ".").CombinedOutput(); err != nil {
		return "", fmt.Errorf("the simulation does not compile with the faults of planted/faults.go: %w\n%s", err, output)
	}
	return binary, nil
}

// A result is the outcome of one search.
type result struct {
	runs      int
	guarantee string // "" if none was violated
	output    []byte
}

var (
	runsLine      = regexp.MustCompile(`: (\d+) runs, `)
	violationLine = regexp.MustCompile(`: seed \d+: "([^"]+)" is violated`)
)

// search runs the simulation with one fault until the first violation, and prints a row of the table.
func search(binary, name, option string, limit time.Duration) (result, error) {
	ctx, cancel := context.WithTimeout(context.Background(), limit+time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, "-test.v", "-test.run", "^TestSimulate$", "-shrink=false",
		"-option", option, "-duration", limit.String(), "-seed", strconv.Itoa(*seed))
	cmd.Env = append(os.Environ(), switchVariable+"="+name)
	began := time.Now()
	r, err := interpret(cmd.CombinedOutput())
	if err != nil {
		return r, fmt.Errorf("the fault %q: %w", name, err)
	}
	cpu := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	fmt.Printf("%-56s %6d %6.1fs %6.1fs  %s\n", name, r.runs, time.Since(began).Seconds(), cpu.Seconds(), cmp.Or(r.guarantee, "-"))
	return r, nil
}

// interpret reads the output of TestSimulate. A crash or a hang is an error, because no check has found it.
func interpret(output []byte, exit error) (r result, err error) {
	runs, violation := runsLine.FindSubmatch(output), violationLine.FindSubmatch(output)
	if runs == nil || (violation == nil) != (exit == nil) {
		return r, errors.Join(exit, fmt.Errorf("the simulation ended without a verdict:\n%.4000s", output))
	}
	if r.output = output; violation != nil {
		r.guarantee = string(violation[1])
	}
	r.runs, err = strconv.Atoi(string(runs[1]))
	return r, err
}
