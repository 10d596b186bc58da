package main

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

// excerpts are the places where the manual quotes the results page, so that nobody copies a figure by hand.
var excerpts = []struct {
	file, name string
	text       func(*quoter) string
}{
	{"../README.md", "staleness and speed", (*quoter).stalenessAndSpeed},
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
		text += "\n" + q.provenance()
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

// stalenessAndSpeed quotes the service at a fixed rate, the stale reads, and the time of a hit.
func (q *quoter) stalenessAndSpeed() string {
	return q.fixedRate().markdown() + "\n" + q.staleReads() + q.hit()
}

// fixedRate quotes the medians of the suite rate, and the quartiles of its first column.
func (q *quoter) fixedRate() table {
	t := table{append([]string{"library, writes"}, rateTitles()...)}
	for _, s := range rateScenarios {
		for _, name := range []string{nearName, asideName, plainName} {
			cell := func(column string) string { return q.cell(rateSuite, s.String(), name, column) }
			label := name + ", " + strings.TrimSuffix(s.String(), " writes")
			if shortfall := cell(shortfallColumn); shortfall != noShortfall && shortfall != noFigure {
				label += fmt.Sprintf(" (**%s**)", shortfall)
			}
			cells := []string{label, cell(rateColumns[0].title)}
			for _, column := range rateColumns[1:] {
				middle, _, _ := strings.Cut(cell(column.title), " ")
				cells = append(cells, middle)
			}
			t = append(t, cells)
		}
	}
	return t
}

var quotedStrategies = []string{nearName, asideName, plainName, "jetcache-go", "go-redis/cache"}

// staleReads quotes the suite writes for its lowest and its highest share of writes.
func (q *quoter) staleReads() string {
	scenarios := []string{"0.1 % writes", "10 % writes"}
	shares := lists.Map(quotedStrategies, func(name string) string {
		rare := q.cell("writes", scenarios[0], name, "stale reads")
		frequent := q.cell("writes", scenarios[1], name, "stale reads")
		return fmt.Sprintf("%s %s and %s", name, strings.TrimSuffix(rare, " %"), frequent)
	})
	const format = "Stale reads at [full load on a local Redis](bench/RESULTS.md#writes), with %s and %s: %s.\n" +
		"**nearcache's stale reads lie within its bound of %v s**: the stalest came %.1f ms after the deletion.\n"
	stalestMillis := 1000 * q.stalest(scenarios).Seconds()
	return fmt.Sprintf(format, strings.TrimSuffix(scenarios[0], " % writes"), scenarios[1], strings.Join(shares, ", "),
		defaultBound.Seconds(), stalestMillis)
}

func (q *quoter) hit() string {
	const format = "An untagged hit with a string key allocates nothing, and takes %.0f ns: " +
		"%s the time of in-process otter with TTLs.\n"
	againstOtter := q.result("hit", "hit, against otter's GetIfPresent with TTL")
	return fmt.Sprintf(format, q.number(q.result("hit", nearName)), againstOtter)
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
