// Command planted measures the power of the simulation. It plants faults in the library, and prints how long the simulation takes to find each.
// Run it with "make planted".
//
// It compiles the simulation once, with an overlay that contains all faults. An environment variable turns on one of them.
package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

var (
	limit  = flag.Duration("duration", 2*time.Minute, "how long to search for each fault")
	seed   = flag.Int("seed", 0, "the first seed (default: a random one)")
	option = flag.String("option", "", "search only the seeds with an option whose name begins with this (default: the fault's own)")
	only   = flag.String("run", "", "a regular expression that selects faults by name")

	buildOnly = flag.Bool("build", false, "only check that the simulation compiles with all faults")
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
	if err != nil || *buildOnly {
		return err
	}
	fmt.Printf("seeds from %d\n\n%-56s %6s %7s %7s  %s\n", *seed, "fault", "runs", "time", "CPU", "violated guarantee")
	simulation := program(binary)
	// The control is an ordinary search, which tolerates rare costs.
	control, err := simulation.run(noFault, *seed, "-option="+*option, "-duration="+min(*limit, controlTime).String())
	if err != nil {
		return err
	}
	control.print(noFault)
	if control.guarantee != "" {
		return fmt.Errorf("the simulation fails without a planted fault, so fix that first:\n%s", control.output)
	}
	found := 0
	for _, f := range selected {
		r, err := search(simulation.run, f.name, cmp.Or(*option, f.option()), *seed, *limit)
		if err != nil {
			return err
		}
		r.print(f.name)
		if r.guarantee != "" {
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
	"write order",
	"RequireKeyTracking", "RequireBus", "FailSafe", "Tagged", "SourceLag", "ServeStale", "derived", "mirror", "session",
	"nested loader", "transaction", "NoMarkers", "failover", "LoadPerCall", "DetachedRefresh", "own loaders", "rollout",
	"late caches",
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
