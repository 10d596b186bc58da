// Package exampletest gives the Example functions of a package their servers.
//
// Users copy examples. So an example imports no fixture: it finds its server in the environment, as in REDIS_ADDR, and
// it keeps the default timeouts. A busy machine can exceed those. Therefore each example runs in a process of its own,
// which is repeated if it has failed after a stall.
package exampletest

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	// childVariable is set in the process of one example.
	childVariable = "NEARCACHE_EXAMPLE_PROCESS"

	// stall is the shortest pause that can change a result under the default settings. A quicker failure is final.
	stall = 500 * time.Millisecond

	attempts = 3
)

// A Suite is the tests and examples of a package.
type Suite struct {
	m       *testing.M
	servers Servers
}

// With returns the suite that TestMain runs in place of m. The servers start only if an example is selected.
func With(m *testing.M, servers Servers) Suite { return Suite{m, servers} }

// Run runs the selected examples and then the tests. It returns the exit code.
func (s Suite) Run() int {
	flag.Parse()
	runsNoExamples := testFlag("list") != "" || testFlag("fuzzworker") == "true"
	if runsNoExamples || os.Getenv(childVariable) != "" {
		return s.m.Run()
	}
	examples, hasTests, err := selected()
	if err == nil && len(examples) > 0 {
		err = s.runExamples(examples)
	}
	code := 0
	if len(examples) == 0 || hasTests || testFlag("bench") != "" {
		code = s.runTests()
	}
	if err != nil {
		fmt.Printf("%v\nFAIL\n", err)
		return 1
	}
	return code
}

func testFlag(name string) string { return flag.Lookup("test." + name).Value.String() }

// selected returns the examples that -run and -skip select, and whether -run may select a test too.
func selected() (examples []string, hasTests bool, err error) {
	run := cmp.Or(testFlag("run"), ".")
	skip, err := regexp.Compile(cmp.Or(testFlag("skip"), "^$"))
	if err != nil {
		return nil, false, err
	}
	list, err := runSelf(nil, "-test.list="+run)
	if err != nil {
		return nil, false, fmt.Errorf("listing the examples: %w\n%s", err, list)
	}
	hasTests = strings.Contains(run, "/") // -list does not know subtests
	for name := range strings.FieldsSeq(list) {
		if !strings.HasPrefix(name, "Example") {
			hasTests = true
		} else if !skip.MatchString(name) {
			examples = append(examples, name)
		}
	}
	return examples, hasTests, nil
}

func (s Suite) runTests() int {
	skip := strings.TrimSuffix("^Example|"+testFlag("skip"), "|")
	if err := flag.Set("test.skip", skip); err != nil {
		panic(err)
	}
	return s.m.Run()
}

func (s Suite) runExamples(names []string) error {
	env, stop, err := s.servers(context.Background())
	if err != nil {
		return err
	}
	for _, name := range names {
		err = errors.Join(err, runExample(name, env))
	}
	return errors.Join(err, stop())
}

func runExample(name string, env []string) error {
	for attempt := 1; ; attempt++ {
		began := time.Now()
		output, err := runSelf(env, "-test.run=^"+name+"$", "-test.timeout=1m")
		took := time.Since(began)
		if err == nil {
			if testing.Verbose() {
				fmt.Printf("--- PASS: %s (%.2fs)\n", name, took.Seconds())
			}
			return nil
		}
		stalled := took >= stall && !strings.Contains(output, "DATA RACE")
		if !stalled || attempt == attempts {
			return fmt.Errorf("--- FAIL: %s: %w\n%s", name, err, output)
		}
		fmt.Printf("%s failed after %v, and is repeated: %q\n", name, took, output)
	}
}

// runSelf runs this test binary with further variables, and returns what it has printed.
func runSelf(env []string, args ...string) (string, error) {
	program, err := os.Executable()
	if err != nil {
		return "", err
	}
	if folder := testFlag("gocoverdir"); folder != "" { // this process then reports the child's coverage too
		args = append(args, "-test.gocoverdir="+folder)
	}
	command := exec.Command(program, args...)
	quickExit := "GORACE=atexit_sleep_ms=0 " + os.Getenv("GORACE")
	command.Env = slices.Concat(os.Environ(), env, []string{childVariable + "=1", quickExit})
	output, err := command.CombinedOutput()
	return string(output), err
}
