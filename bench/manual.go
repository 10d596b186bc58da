package main

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

const readmeFile = "../README.md"

// excerpts are the places where the manual quotes the results page, so that nobody copies a figure by hand.
var excerpts = []struct {
	file, name string
	text       func(*quoter) string
}{
	{readmeFile, "staleness and speed", (*quoter).stalenessAndSpeed},
	{"../docs/adopting.md", "build", (*quoter).build},
	{"../docs/modes.md", "scale", (*quoter).scale},
	{"../docs/values.md", "decoding", (*quoter).decoding},
}

// updateManual rewrites all excerpts from the results page, whichever suites have just run.
func updateManual() error {
	r, err := readResults()
	if err != nil {
		return err
	}
	for _, e := range excerpts {
		q := &quoter{results: r}
		text := e.text(q)
		if e.file != readmeFile { // its figures link to sections that name their machine
			text += "\n" + q.provenance()
		}
		if q.err != nil {
			return fmt.Errorf("%s: %w", e.file, q.err)
		}
		if err := measure.Insert(e.file, "make bench, "+e.name, text); err != nil {
			return err
		}
	}
	return nil
}

// A quoter looks up figures, and collects their suites and the errors.
type quoter struct {
	results results
	suites  []string
	err     error
}

// noFigure stands for the figures of a suite that has never run, so that the other suites can update their excerpts.
const noFigure = "unmeasured"

func (q *quoter) cell(suite, tableName, rowName, column string) string {
	if q.results[suite] == notMeasured {
		return noFigure
	}
	text, err := q.results.cell(suite, tableName, rowName, column)
	q.err = errors.Join(q.err, err)
	q.suites = append(q.suites, suite)
	return text
}

// machinePattern finds the machine in the line with which run begins a suite's section.
var machinePattern = regexp.MustCompile(`^Measured on .*?: (.*), go\d`)

// find returns the groups of a pattern. They are empty after an error.
func (q *quoter) find(pattern *regexp.Regexp, text string) []string {
	match := pattern.FindStringSubmatch(text)
	if match == nil {
		line, _, _ := strings.Cut(text, "\n")
		q.err = errors.Join(q.err, fmt.Errorf("%s: %q does not match %v: run its suite again", resultsFile, line, pattern))
		return make([]string, pattern.NumSubexp())
	}
	return match[1:]
}

// provenance names the machines that have measured the quoted figures.
func (q *quoter) provenance() string {
	var machines []string
	for _, suite := range q.suites {
		if machine := q.find(machinePattern, q.results[suite])[0]; !slices.Contains(machines, machine) {
			machines = append(machines, machine)
		}
	}
	if len(machines) == 0 {
		return notMeasured + "\n"
	}
	return fmt.Sprintf("Measured on %s.\n", strings.Join(machines, ", and on "))
}

func (q *quoter) result(suite, measurement string) string {
	return q.cell(suite, "measurement", measurement, "result")
}

// number returns the number with which a figure begins.
func (q *quoter) number(figure string) float64 {
	first, _, _ := strings.Cut(figure, " ")
	n, err := strconv.ParseFloat(strings.ReplaceAll(first, ",", ""), 64)
	q.err = errors.Join(q.err, err)
	return n
}

// stalenessAndSpeed quotes three figures, and then the cases in which nearcache does not win.
func (q *quoter) stalenessAndSpeed() string {
	return q.hit() + q.fixedRate() + q.staleReads() + "\n" + q.weakCases()
}

// hit quotes the suite hit.
func (q *quoter) hit() string {
	const format = "- [A hit in L1](bench/RESULTS.md#hit) takes **%.0f ns**, with the reader's own copy of a small struct " +
		"and its slice. With `ShareValues`, it takes %.0f ns and allocates nothing.\n"
	return fmt.Sprintf(format, q.number(q.result("hit", nearName)), q.number(q.result("hit", sharedName)))
}

// fixedRate quotes the suite rate for its lowest share of writes.
func (q *quoter) fixedRate() string {
	const format = "- [A service with %v](bench/RESULTS.md#rate) needs **%s the CPU time** of plain cache-aside " +
		"(`GET`, query, `SET`).\n"
	return fmt.Sprintf(format, rateScenarios[0], q.rateAgainstPlain(rateScenarios[0]))
}

func (q *quoter) staleReads() string {
	const format = "- [Under full load](bench/RESULTS.md#writes), the stalest read came **%.1f ms** " +
		"after its invalidation.\n"
	return fmt.Sprintf(format, 1000*q.stalest([]string{"0.1 % writes", "10 % writes"}).Seconds())
}

// weakCases quotes the scenarios of the suites rate and tail that have the most writes.
func (q *quoter) weakCases() string {
	const format = "Two workloads gain little, or cost more. With %v, nearcache needs %s the CPU time of cache-aside. " +
		"If [most batches include a key that is not in memory](bench/RESULTS.md#tail), it needs %s, " +
		"and rueidisaside %s. With larger values, nearcache needs %s (2 KB instead of %d bytes).\n"
	manyWrites := rateScenarios[len(rateScenarios)-1]
	return fmt.Sprintf(format, manyWrites, q.rateAgainstPlain(manyWrites),
		q.tailAgainstPlain(smallBatches, nearName), q.tailAgainstPlain(smallBatches, asideName),
		q.tailAgainstPlain(largeBatches, nearName), smallBatches.values.bytes)
}

// rateAgainstPlain returns nearcache's CPU time as a multiple of plain cache-aside's. The suite has the inverse.
func (q *quoter) rateAgainstPlain(s rateScenario) string {
	if q.results[rateSuite] == notMeasured {
		return noFigure
	}
	return fmt.Sprintf("%.1f×", 1/q.ratio(rateSuite, s.ratioRow(plainName))) + q.shortfalls(rateSuite, s)
}

// tailAgainstPlain returns a library's CPU time as a multiple of plain cache-aside's.
func (q *quoter) tailAgainstPlain(s tailScenario, library string) string {
	if q.results[tailSuite] == notMeasured {
		return noFigure
	}
	return fmt.Sprintf("%.1f×", q.ratio(tailSuite, s.ratioRow(library))) + q.shortfalls(tailSuite, s)
}

// ratio returns the median of a ratio.
func (q *quoter) ratio(suite, measurement string) float64 {
	middle, _, _ := strings.Cut(q.result(suite, measurement), "×")
	return q.number(middle)
}

// shortfalls marks a figure whose scenario has overloaded the machine.
func (q *quoter) shortfalls(suite string, scenario fmt.Stringer) (marks string) {
	for _, name := range []string{nearName, asideName, plainName} {
		if shortfall := q.cell(suite, scenario.String(), name, shortfallColumn); shortfall != noShortfall {
			marks += fmt.Sprintf(" (%s: %s)", name, shortfall)
		}
	}
	return marks
}

const defaultBound = time.Second // of MaxStaleness

// stalest returns the age of nearcache's stalest read in some scenarios of writes. An age beyond the bound is an error.
func (q *quoter) stalest(scenarios []string) (stalest time.Duration) {
	for _, s := range scenarios {
		age, err := time.ParseDuration(q.cell("writes", s, nearName, "stalest"))
		q.err = errors.Join(q.err, err)
		stalest = max(stalest, age)
	}
	if stalest > defaultBound {
		q.err = errors.Join(q.err, fmt.Errorf("a read was stale for %v, beyond the bound of %v", stalest, defaultBound))
	}
	return stalest
}

// build quotes the services with one cached type, whose rows come first.
func (q *quoter) build() string {
	both := func(column string) string {
		own := q.cell(buildSuite, "contender", "nearcache.Cache", column)
		return fmt.Sprintf("%s (%s with %s)", own, q.cell(buildSuite, "contender", asideName, column), asideName)
	}
	const format = "A small HTTP service with one cached type has a stripped binary of %s.\n" +
		"Rebuilding it after an edit takes a CPU time of %s.\n"
	return fmt.Sprintf(format, both("binary"), both("edit of the handler"))
}

// scale quotes workload B.
func (q *quoter) scale() string {
	sizes := []string{"3 nodes", "30 nodes", "100 nodes"}
	t := table{append([]string{"Redis's CPU, against " + plainName}, sizes...)}
	for _, s := range scaleStrategies {
		if s.id == plainID {
			continue
		}
		cells := []string{s.name}
		for _, size := range sizes {
			cells = append(cells, q.cell("scale", "B, "+size, s.name, "ratio"))
		}
		t = append(t, cells)
	}
	return t.markdown()
}

// decoding quotes what the newest Go does to the time of decoding.
func (q *quoter) decoding() string {
	const format = "Decoding a struct from 2 KB of JSON takes [%s the time](../bench/RESULTS.md#decoding) with %s.\n"
	return fmt.Sprintf(format, q.result(decodingSuite, decodingRatioRow), q.result(decodingSuite, decodingVersionsRow))
}
