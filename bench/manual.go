package main

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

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
		if q.err != nil {
			return fmt.Errorf("%s: %w", e.file, q.err)
		}
		if err := measure.Insert(e.file, "make bench, "+e.name, text); err != nil {
			return err
		}
	}
	return nil
}

// A quoter looks up figures, and collects the errors.
type quoter struct {
	results results
	err     error
}

func (q *quoter) cell(suite, tableName, rowName, column string) string {
	text, err := q.results.cell(suite, tableName, rowName, column)
	q.err = errors.Join(q.err, err)
	return text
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

var quotedStrategies = []string{"nearcache", asideName, plainName, "jetcache-go", "go-redis/cache"}

// stalenessAndSpeed quotes the suite writes for its lowest and its highest share of writes, and the time of a hit.
func (q *quoter) stalenessAndSpeed() string {
	const fewWrites, manyWrites, away = "0.1 % writes", "10 % writes", ", 1ms away"
	const withLatency = ", with 1 ms to Redis"
	rate := func(scenario, name string) string {
		thousands := math.Round(q.number(q.cell("writes", scenario, name, "reads/s")) / 1000)
		return measure.Grouped(1000 * thousands)
	}
	t := table{{
		"library", "stale reads at " + manyWrites, "worst staleness",
		"reads/s at " + fewWrites, "reads/s at " + fewWrites + withLatency,
		"reads/s at " + manyWrites, "reads/s at " + manyWrites + withLatency,
	}}
	for _, name := range quotedStrategies {
		t = append(t, []string{
			name, q.cell("writes", manyWrites, name, "stale reads"), q.cell("writes", manyWrites, name, "stalest"),
			rate(fewWrites, name), rate(fewWrites+away, name), rate(manyWrites, name), rate(manyWrites+away, name),
		})
	}
	const hit = "\nRedis is on loopback unless a column says otherwise. " +
		"A hit with a string key and no tags allocates nothing, and takes %.0f ns.\n" +
		"That is %s the time that the in-process cache otter takes for an entry with a TTL.\n"
	againstOtter := q.result("hit", "hit, against otter's GetIfPresent with TTL")
	return t.markdown() + fmt.Sprintf(hit, q.number(q.result("hit", "nearcache")), againstOtter)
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
