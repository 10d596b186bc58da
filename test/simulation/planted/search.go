package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"time"
)

// noFault is the name that turns on none of the faults.
const noFault = "none"

// A result is the outcome of one search.
type result struct {
	runs      int
	took, cpu time.Duration
	output    []byte

	guarantee string // "" if none was violated
	isCost    bool   // the class of that guarantee
	seed      int    // which has violated it
}

func (r result) print(fault string) {
	fmt.Printf("%-56s %6d %6.1fs %6.1fs  %s\n", fault, r.runs, r.took.Seconds(), r.cpu.Seconds(), cmp.Or(r.guarantee, "-"))
}

// A runner runs TestSimulate with one fault.
type runner func(fault string, seed int, flags ...string) (result, error)

// search runs seeds with a fault until the first violation of either class.
//
// A few seeds violate a check of cost without any fault. Such a seed proves nothing, so the search goes on after it.
func search(run runner, fault, option string, seed int, limit time.Duration) (total result, err error) {
	for total.took < limit {
		r, err := run(fault, seed, "-strict", "-option="+option, "-duration="+(limit-total.took).String())
		if err != nil {
			return total, err
		}
		total.runs += r.runs
		total.took += r.took
		total.cpu += r.cpu
		if r.isCost {
			control, err := run(noFault, r.seed)
			if err != nil {
				return total, err
			}
			if control.guarantee != "" {
				seed = r.seed + 1
				continue
			}
		}
		total.guarantee = r.guarantee
		break
	}
	return total, nil
}

// A program is the path of the simulation's test binary.
type program string

func (p program) run(fault string, seed int, flags ...string) (result, error) {
	cmd := exec.Command(string(p), "-test.v", "-test.run=^TestSimulate$", "-shrink=false", "-seed="+strconv.Itoa(seed))
	cmd.Args = append(cmd.Args, flags...)
	cmd.Env = append(os.Environ(), switchVariable+"="+fault)
	began := time.Now()
	r, err := interpret(cmd.CombinedOutput())
	if err != nil {
		return r, fmt.Errorf("the fault %q: %w", fault, err)
	}
	r.took, r.cpu = time.Since(began), cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime()
	return r, nil
}

var (
	runsLine      = regexp.MustCompile(`\.go:\d+: (?:failed checks|no check has failed) in (\d+) runs`)
	violationLine = regexp.MustCompile(`: seed (\d+) \((wrong answer|cost)\): "([^"]+)" is violated`)
)

// interpret reads the output of TestSimulate. A crash or a hang is an error, because no check has found it.
func interpret(output []byte, exit error) (r result, err error) {
	runs, violation := runsLine.FindSubmatch(output), violationLine.FindSubmatch(output)
	if runs == nil || (violation == nil) != (exit == nil) {
		return r, errors.Join(exit, fmt.Errorf("the simulation ended without a verdict:\n%s", excerpt(output)))
	}
	r.output = output
	r.runs, err = strconv.Atoi(string(runs[1]))
	if err != nil || violation == nil {
		return r, err
	}
	r.isCost, r.guarantee = string(violation[2]) == "cost", string(violation[3])
	r.seed, err = strconv.Atoi(string(violation[1]))
	return r, err
}

// excerpt keeps the start of an output, where a crash is described, and its end, where a hang is.
func excerpt(output []byte) string {
	const part = 4000
	if len(output) <= 2*part {
		return string(output)
	}
	return fmt.Sprintf("%s\n...\n%s", output[:part], output[len(output)-part:])
}
