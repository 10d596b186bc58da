package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/test/loads/service"
)

// A side has one result for each seed, in the order of the seeds.
type side struct {
	name    string
	results []service.Result
	trace   string // the file, if one was asked for
}

type runOptions struct {
	fresh    bool // neither use nor keep results of other runs
	trace    bool
	defaults bool // see service.Service.WithDefaultLimits
	recovery bool // see service.Recovery; needs fresh

	alwaysInvalidates bool // see service.Service
}

// seedsPerProcess bounds the work that an interrupted run loses, and lets one timeout fit every number of seeds.
const seedsPerProcess = 50

// run returns the results of a side. It runs only the seeds whose results are not kept.
func (w *workshop) run(name string, seeds []uint64, options runOptions) (side, error) {
	s := side{name: name}
	id, err := w.identify(name)
	if err != nil {
		return s, err
	}
	folder := filepath.Join(w.kept, id)
	if options.defaults {
		folder += "-defaults"
	}
	if options.alwaysInvalidates {
		folder += "-always"
	}
	if options.fresh || id == workingTree {
		folder, err = os.MkdirTemp(w.scratch, "results")
	} else {
		err = os.MkdirAll(folder, 0o755)
	}
	if err != nil {
		return s, err
	}

	flags := []string{
		"-results", folder, "-side", id,
		"-defaults=" + strconv.FormatBool(options.defaults),
		"-recovery=" + strconv.FormatBool(options.recovery),
		"-always-invalidates=" + strconv.FormatBool(options.alwaysInvalidates),
	}
	if options.trace {
		s.trace = filepath.Join(w.root, "bin", "loads", fmt.Sprintf("%.11s.trace", id))
		flags = append(flags, "-trace", s.trace)
	}
	var missing []string
	for _, seed := range seeds {
		if _, err := readResult(folder, seed); err != nil {
			missing = append(missing, strconv.FormatUint(seed, 10))
		}
	}
	fmt.Fprintf(os.Stderr, "%s: %d of %d seeds to run\n", name, len(missing), len(seeds))
	if err := w.execute(id, missing, flags); err != nil {
		return s, err
	}

	for _, seed := range seeds {
		result, err := readResult(folder, seed)
		if err != nil {
			return s, err
		}
		s.results = append(s.results, result)
	}
	return s, nil
}

func (w *workshop) execute(id string, seeds, flags []string) error {
	if len(seeds) == 0 {
		return nil
	}
	program, err := w.program(id)
	if err != nil {
		return err
	}
	var cpu time.Duration
	for some := range slices.Chunk(seeds, seedsPerProcess) {
		// With -test.v, the output of a crash ends with its seed.
		command := exec.Command(program, "-test.run=^TestSeeds$", "-test.v", "-test.timeout=10m")
		command.Args = slices.Concat(command.Args, flags, []string{"-seeds", strings.Join(some, ",")})
		// One thread is faster in virtual time, and varies the order of goroutines less.
		command.Env = append(os.Environ(), "GOMAXPROCS=1", "GOGC=400")
		if _, err := output(command); err != nil {
			return err
		}
		cpu += command.ProcessState.UserTime() + command.ProcessState.SystemTime()
	}
	fmt.Fprintf(os.Stderr, "  took %.1f s of CPU\n", cpu.Seconds())
	return nil
}

func readResult(folder string, seed uint64) (service.Result, error) {
	var result service.Result
	encoded, err := os.ReadFile(filepath.Join(folder, fmt.Sprintf("%d.json", seed)))
	if err != nil {
		return result, err
	}
	err = json.Unmarshal(encoded, &result)
	return result, err
}
