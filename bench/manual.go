package main

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

const readmeFile = "../README.md"

// excerpts are the places where the manual quotes the results page, so that nobody copies a figure by hand.
var excerpts = []struct {
	file, name string
	text       func(*quoter) string
}{
	{readmeFile, "speed", (*quoter).speed},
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

// speed quotes the suites hit, rate and tail.
func (q *quoter) speed() string {
	fewWrites, manyWrites := rateScenarios[0], rateScenarios[len(rateScenarios)-1]
	nanoseconds := func(contender string) string { return fmt.Sprintf("%.0f ns", q.number(q.result("hit", contender))) }
	t := table{
		{"", nearName, asideName, plainName},
		{"[A hit](bench/RESULTS.md#hit) on a struct with a slice", nanoseconds(nearName), nanoseconds(decodedDoCache), "a round trip"},
		{"The same with `ShareValues`", nanoseconds(sharedName), "", ""},
		q.cpuTimes(fmt.Sprintf("[CPU time of a request](bench/RESULTS.md#rate), with %v", fewWrites), rateSuite, fewWrites),
		q.cpuTimes(fmt.Sprintf("The same with %v", manyWrites), rateSuite, manyWrites),
		q.cpuTimes("CPU time of a [batch read over millions of keys](bench/RESULTS.md#tail)", tailSuite, smallBatches),
	}
	return t.markdown()
}

// cpuTimes returns a row with each library's CPU time. It marks a figure whose scenario has overloaded the machine.
func (q *quoter) cpuTimes(title, suite string, scenario fmt.Stringer) []string {
	cells := []string{title}
	for _, name := range []string{nearName, asideName, plainName} {
		cell := q.cell(suite, scenario.String(), name, serviceCPUColumn)
		if cell != noFigure {
			cell = fmt.Sprintf("%.0f µs", q.number(cell))
			if shortfall := q.cell(suite, scenario.String(), name, shortfallColumn); shortfall != noShortfall {
				cell += " (" + shortfall + ")"
			}
		}
		cells = append(cells, cell)
	}
	return cells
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
