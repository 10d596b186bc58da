package main

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
)

// resultsFile is relative to the directory bench, as are all files that -write changes.
const resultsFile = "RESULTS.md"

const resultsIntro = `# Benchmark results

` + "`make bench`" + ` writes this page, so do not edit it. [README.md](README.md) describes the workloads.
Client and server share one machine. × is a ratio of times unless the row says otherwise, and "a to b" gives both sides.
"m (a–b)" is the median of the contenders' turns, with its quartiles. A ratio in that form, and the column "nearcache ÷ this", compare turn by turn.
A *floor* is the measured minimum cost of any client-side cache.
*go-redis/cache* is a separate library, not the cache that is built into go-redis.

The suite [rate](#rate) shows what a service pays for requests that arrive at a given rate. All its items fit into L1, unlike those of the suite [tail](#tail).
The suites writes and strings, and the steady part of service, run a *closed loop*: each worker sends its next request when the last has ended, and its handler does nothing.
A closed loop's rate is the number of workers divided by their mean latency, which for a near cache is mostly the wait for reloads. A faster cache also gets more writes.

The [*bare protocol*](README.md#the-bare-protocol) sends the least that a near cache on Redis can: a commit takes one DEL, one lease, one store, and one GET on each other node.
No real cache reaches that row. Its nodes share memory, so they get every invalidation for free, and never have to ask whether a load has ended.
It also encodes nothing, sends no values, tracks no TTL, limits no memory and survives no fault.
`

// notMeasured is the section of a suite that has never run.
const notMeasured = "Not measured yet."

// results are the sections of the results page, by suite.
type results map[string]string

func readResults() (results, error) {
	page, err := os.ReadFile(resultsFile)
	if err != nil {
		return nil, err
	}
	sections := make(results)
	for section := range strings.SplitSeq(string(page), "\n## ") {
		title, body, _ := strings.Cut(section, "\n")
		sections[title] = strings.TrimSpace(body)
	}
	return sections, nil
}

func (r results) write() error {
	page := []string{resultsIntro}
	for _, s := range suites {
		page = append(page, fmt.Sprintf("## %s\n\n%s\n", s.name, cmp.Or(r[s.name], notMeasured)))
	}
	return os.WriteFile(resultsFile, []byte(strings.Join(page, "\n")), 0o644)
}

// cell returns a figure of a suite. A table is named by its first cell. The first row of that name counts.
func (r results) cell(suite, tableName, rowName, column string) (string, error) {
	for paragraph := range strings.SplitSeq(r[suite], "\n\n") {
		t := parseTable(paragraph)
		if len(t) == 0 || t[0][0] != tableName {
			continue
		}
		x := slices.Index(t[0], column)
		y := slices.IndexFunc(t, func(cells []string) bool { return cells[0] == rowName })
		if x >= 0 && y >= 0 && x < len(t[y]) {
			return t[y][x], nil
		}
	}
	return "", fmt.Errorf("%s, suite %s: no table %q has the row %q and the column %q",
		resultsFile, suite, tableName, rowName, column)
}

// parseTable reverses table.markdown, but drops the indentation of rows. It returns nil for other text.
func parseTable(paragraph string) (t table) {
	for line := range strings.SplitSeq(paragraph, "\n") {
		if inner, isRow := strings.CutPrefix(line, "| "); isRow {
			inner = strings.TrimPrefix(strings.TrimSuffix(inner, " |"), "&emsp;")
			t = append(t, strings.Split(inner, " | "))
		}
	}
	return t
}

// save replaces the suite's section of the results page, and writes its chart.
func (r report) save(name, setup string) error {
	sections, err := readResults()
	if err != nil {
		return err
	}
	sections[name] = strings.TrimSpace(setup + "\n\n" + r.markdown())
	if err := sections.write(); err != nil {
		return err
	}
	if r.chart == "" {
		return nil
	}
	return os.WriteFile(r.chartFile, []byte(r.chart), 0o644)
}
