// Command bench measures nearcache side by side with what it is built on and what people use instead, against a Redis server that it
// starts itself. Contenders take turns in short rounds within one run, and the medians of the rounds are compared, so that a busy
// machine slows all of them alike.
//
//	go run . [-only hit,miss] [-rounds 21] [-write]
//	go run . -only scale -cells B,100,keys,aside
//	go run . -only service -cells nearcache,steady -profiles profiles
//	go run . -only build -cells cache,sturdyc
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/measure"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A suite measures one subject.
type suite struct {
	name string
	run  measurement[report]
}

type measurement[T any] func(ctx context.Context, server *redistest.Server, rounds int) (T, error)

// figures adapts a suite whose report has only rows.
func figures(measure measurement[[]row]) measurement[report] {
	return func(ctx context.Context, server *redistest.Server, rounds int) (report, error) {
		rows, err := measure(ctx, server, rounds)
		return report{rows: rows}, err
	}
}

var suites = []suite{
	{rateSuite, serviceAtFixedRate},
	{tailSuite, longTail},
	{"writes", structWrites},
	{"strings", stringWrites},
	{"service", guideService},
	{"hit", figures(hitSuite)},
	{"features", figures(features)},
	{"scopes", figures(scopes)},
	{"derived", figures(derivedHits)},
	{"mirror", figures(mirrors)},
	{"miss", figures(misses)},
	{"deadline", figures(deadlines)},
	{"getmany", figures(getMany)},
	{"invalidate", figures(invalidations)},
	{"delete", figures(deletions)},
	{"calls", figures(costlyCalls)},
	{"caches", figures(manyCaches)},
	{"memory", figures(memory)},
	{"entries", figures(entries)},
	{"gc", figures(smallEntries)},
	{headroomSuite, figures(headroom)},
	{"shapes", figures(shapes)},
	{"json", figures(codecs)},
	{decodingSuite, figures(decoding)},
	{"wrap", figures(wraps)},
	{"goredis", figures(goRedises)},
	{"dropin", figures(dropIns)},
	{"telemetry", figures(observed)},
	{"keytracking", figures(keyTracking)},
	{"scale", scale},
	{"trackers", figures(trackers)},
	{"fleet", figures(fleets)},
	{"loss", figures(losses)},
	{"bus", busMessages},
	{buildSuite, builds},
}

// onRequest reports whether the suite runs only if -only names it.
func (s suite) onRequest() bool { return s.name == buildSuite || s.name == headroomSuite }

func main() {
	only := flag.String("only", "", "the suites to run, separated by commas; by default all but build and headroom")
	rounds := flag.Int("rounds", 21, "rounds of each contender")
	write := flag.Bool("write", false, "replace the sections of these suites in "+resultsFile+", and their charts and tables in the manual")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	var err error
	switch cell := os.Getenv(cellVariable); {
	case cell != "":
		err = serveFleet(ctx, cell)
	case os.Getenv(rateVariable) != "":
		err = serveRate(ctx, os.Getenv(rateVariable))
	case os.Getenv(tailVariable) != "":
		err = serveTail(ctx, os.Getenv(tailVariable))
	case os.Getenv(busVariable) != "":
		err = serveBus(ctx)
	case os.Getenv(writesVariable) != "", os.Getenv(readsVariable) != "", os.Getenv(shopVariable) != "",
		os.Getenv(callsVariable) != "":
		err = serveTurns(ctx)
	default:
		err = run(ctx, *only, *rounds, *write)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, only string, rounds int, write bool) error {
	chosen, err := choose(only)
	if err != nil {
		return err
	}
	if len(chosen) > 1 && slices.ContainsFunc(chosen, func(s suite) bool { return s.name == headroomSuite }) {
		return errors.New("run the suite headroom alone, because what other suites leave on the heap raises its limits")
	}
	if write && (*cellsFlag != "" || *baselineFlag != "" || *profilesFlag != "") {
		return errors.New("-write records whole suites of this build: leave out -cells, -baseline and -profiles")
	}
	if _, err := os.Stat(resultsFile); write && err != nil {
		return fmt.Errorf("-write must run in the directory bench: %w", err)
	}
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return err
	}
	defer server.Close()
	setup := fmt.Sprintf("%s, %s %s/%s, %s",
		measure.Machine(), runtime.Version(), runtime.GOOS, runtime.GOARCH, server.Version())
	fmt.Printf("%s\n\n", setup)

	missed := 0
	var failed []string
	for _, s := range chosen {
		began := time.Now()
		r, err := s.run(ctx, server, rounds)
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		took := time.Since(began).Seconds()
		fmt.Printf("%s (%.0f s)\n%s", s.name, took, r.text())
		targets, requirements := r.shortfalls()
		missed += targets
		for _, figure := range requirements {
			failed = append(failed, s.name+": "+figure)
		}
		if write {
			method := fmt.Sprintf("Measured on %s in %.0f s: %s", began.Format(time.DateOnly), took, setup)
			if s.name != buildSuite && s.name != headroomSuite { // those have rounds of their own
				method += fmt.Sprintf(", %d rounds", rounds)
			}
			if err := r.save(s.name, method+"."); err != nil {
				return err
			}
		}
	}
	if missed > 0 {
		fmt.Printf("%d figures miss their targets\n", missed)
	}
	for _, figure := range failed {
		fmt.Println(failedVerdict, figure)
	}
	if write {
		return updateManual()
	}
	return nil
}

// choose returns the suites that -only names.
func choose(only string) (chosen []suite, err error) {
	if only == "" {
		return slices.DeleteFunc(slices.Clone(suites), suite.onRequest), nil
	}
	var names []string
	for _, s := range suites {
		names = append(names, s.name)
	}
	for name := range strings.SplitSeq(only, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			return nil, fmt.Errorf("there is no suite %q: choose from %s", name, strings.Join(names, ","))
		}
		chosen = append(chosen, suites[i])
	}
	return chosen, nil
}
