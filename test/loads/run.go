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

// A side has one result for each service of a suite, in the same order.
type side struct {
	name    string
	results []service.Result
	trace   string // the file, if one was asked for
}

// A suite names the services that all sides run.
type suite struct {
	test  string // of package fleet
	kind  string // "seeds", "cells" or "mixes", which is also the test's flag for the names
	names []string
}

func seedSuite(first, count uint64) suite {
	s := suite{test: "TestSeeds", kind: "seeds"}
	for i := range count {
		s.names = append(s.names, strconv.FormatUint(first+i, 10))
	}
	return s
}

func cellSuite(cells []service.Cell) suite {
	s := suite{test: "TestCells", kind: "cells"}
	for _, cell := range cells {
		s.names = append(s.names, cell.String())
	}
	return s
}

type runOptions struct {
	fresh    bool // neither use nor keep results of other runs
	trace    bool
	defaults bool // see service.Service.WithDefaultLimits
	recovery bool // see service.Recovery; needs fresh

	alwaysInvalidates bool // see service.Service
}

// servicesPerProcess bounds the work that an interrupted run loses, and lets one timeout fit every suite.
const servicesPerProcess = 50

// run returns the results of a side. It runs only the services whose results are not kept.
func (w *workshop) run(name string, services suite, options runOptions) (side, error) {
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
	missing := suite{test: services.test, kind: services.kind}
	for _, serviceName := range services.names {
		if _, err := readResult(folder, serviceName); err != nil {
			missing.names = append(missing.names, serviceName)
		}
	}
	fmt.Fprintf(os.Stderr, "%s: %d of %d %s to run\n", name, len(missing.names), len(services.names), services.kind)
	if err := w.execute(id, missing, flags); err != nil {
		return s, err
	}

	for _, serviceName := range services.names {
		result, err := readResult(folder, serviceName)
		if err != nil {
			return s, err
		}
		s.results = append(s.results, result)
	}
	return s, nil
}

func (w *workshop) execute(id string, services suite, flags []string) error {
	if len(services.names) == 0 {
		return nil
	}
	program, err := w.program(id)
	if err != nil {
		return err
	}
	var cpu time.Duration
	for some := range slices.Chunk(services.names, servicesPerProcess) {
		// With -test.v, the output of a crash ends with its seed or cell.
		command := exec.Command(program, "-test.run=^"+services.test+"$", "-test.v", "-test.timeout=10m")
		command.Args = slices.Concat(command.Args, flags, []string{"-" + services.kind, strings.Join(some, ",")})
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

func readResult(folder string, name string) (service.Result, error) {
	var result service.Result
	encoded, err := os.ReadFile(filepath.Join(folder, name+".json"))
	if err != nil {
		return result, err
	}
	err = json.Unmarshal(encoded, &result)
	return result, err
}
