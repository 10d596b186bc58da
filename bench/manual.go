package main

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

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

func (q *quoter) cell(suite, tableName, rowName, column string) string {
	text, err := q.results.cell(suite, tableName, rowName, column)
	q.err = errors.Join(q.err, err)
	q.suites = append(q.suites, suite)
	return text
}

// These patterns find the parts of the line with which run begins a suite's section.
var (
	machinePattern = regexp.MustCompile(`^Measured on .*?: (.*), go\d`)
	roundsPattern  = regexp.MustCompile(`^Measured on .*, (\d+) rounds\.`)
)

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

var spreadPattern = regexp.MustCompile(`^([\d,]+) \(([\d,]+)–([\d,]+)\)$`)

// thousands returns a figure of spread.asRate in thousands.
func (q *quoter) thousands(figure string) string {
	parts := q.find(spreadPattern, figure)
	part := func(i int) float64 { return math.Round(q.number(parts[i]) / 1000) }
	return spread{median: part(0), low: part(1), high: part(2)}.asRate()
}

var quotedStrategies = []string{nearName, asideName, plainName, "jetcache-go", "go-redis/cache"}

// stalenessAndSpeed quotes the suite writes for its lowest and its highest share of writes, and the time of a hit.
func (q *quoter) stalenessAndSpeed() string {
	t := table{{"library"}}
	scenarios := []string{"0.1 % writes", "10 % writes"}
	for _, s := range scenarios {
		t[0] = append(t[0], s+": thousand reads/s", "stale reads")
	}
	for _, name := range quotedStrategies {
		cells := []string{name}
		for _, s := range scenarios {
			rate := q.thousands(q.cell("writes", s, name, "reads/s"))
			cells = append(cells, rate, q.cell("writes", s, name, "stale reads"))
		}
		t = append(t, cells)
	}
	const format = "\nThe libraries take %s turns each. A rate is the median of its turns, with the quartiles in brackets.\n" +
		"**nearcache's stale reads lie within its bound of %v s**: the stalest came %.1f ms after the deletion.\n" +
		"A hit with a string key and no tags allocates nothing, and takes %.0f ns.\n" +
		"That is %s the time that the in-process cache otter takes for an entry with a TTL.\n"
	rounds := q.find(roundsPattern, q.results["writes"])[0]
	hit := q.number(q.result("hit", nearName))
	againstOtter := q.result("hit", "hit, against otter's GetIfPresent with TTL")
	stalestMillis := 1000 * q.stalest(scenarios).Seconds()
	return t.markdown() + fmt.Sprintf(format, rounds, defaultBound.Seconds(), stalestMillis, hit, againstOtter)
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
