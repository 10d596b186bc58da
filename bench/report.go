package main

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"text/tabwriter"

	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

// The files that -write changes, relative to the directory bench.
const (
	resultsFile = "RESULTS.md"
	readmeFile  = "../README.md"
)

// A report is the result of one suite.
type report struct {
	rows    []row
	intro   string // describes the details
	details []table

	chart     string // an SVG, or ""
	chartFile string
	headline  table // for the README, or nil
}

// A row is a figure and its target. Leading spaces in what make it a detail of the row above.
type row struct {
	what   string
	figure string
	target string
	met    bool
}

// A table is lines of cells. The first line is the heading.
type table [][]string

const missedVerdict = "MISSED"

func (r row) verdict() string {
	switch {
	case r.target == "":
		return ""
	case r.met:
		return "met"
	}
	return missedVerdict
}

func (r report) missed() (n int) {
	for _, row := range r.rows {
		if row.verdict() == missedVerdict {
			n++
		}
	}
	return n
}

// format returns the rows and then the details, each followed by an empty line.
func (r report) format(layout func(table) string) string {
	rows := table{{"measurement", "result", "target", ""}}
	for _, row := range r.rows {
		rows = append(rows, []string{row.what, row.figure, row.target, row.verdict()})
	}
	parts := []string{layout(rows)}
	if r.intro != "" {
		parts = append(parts, r.intro+"\n")
	}
	for _, t := range r.details {
		parts = append(parts, layout(t))
	}
	return strings.Join(parts, "\n") + "\n"
}

func (t table) text() string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 3, ' ', 0)
	for _, cells := range t {
		fmt.Fprintf(w, "  %s\n", strings.Join(cells, "\t"))
	}
	_ = w.Flush()
	return text.String()
}

func (t table) markdown() string {
	var text strings.Builder
	for i, cells := range t {
		line := strings.Join(cells, " | ")
		if rest, indented := strings.CutPrefix(line, "  "); indented {
			line = "&emsp;" + rest
		}
		fmt.Fprintf(&text, "| %s |\n", line)
		if i == 0 {
			fmt.Fprintf(&text, "%s|\n", strings.Repeat("|---", len(cells)))
		}
	}
	return text.String()
}

const resultsIntro = `# Benchmark results

` + "`make bench`" + ` writes this page, so do not edit it. Client and server share one machine. × is a ratio of times unless the row says otherwise, and
"a to b" gives both sides of a ratio. [README.md](README.md) describes the workloads and what limits each figure.
`

// save writes the chart and the headline, and replaces the suite's section of the results page.
func (r report) save(name, setup string) error {
	old, err := os.ReadFile(resultsFile)
	if err != nil {
		return err
	}
	sections := make(map[string]string)
	for section := range strings.SplitSeq(string(old), "\n## ") {
		title, body, _ := strings.Cut(section, "\n")
		sections[title] = strings.TrimSpace(body)
	}
	sections[name] = strings.TrimSpace(setup + "\n\n" + r.format(table.markdown))
	page := []string{resultsIntro}
	for _, s := range suites {
		page = append(page, fmt.Sprintf("## %s\n\n%s\n", s.name, cmp.Or(sections[s.name], "Not measured yet.")))
	}
	if r.chart != "" {
		if err := os.WriteFile(r.chartFile, []byte(r.chart), 0o644); err != nil {
			return err
		}
	}
	err = os.WriteFile(resultsFile, []byte(strings.Join(page, "\n")), 0o644)
	if err != nil || r.headline == nil {
		return err
	}
	return measure.Insert(readmeFile, "make bench, "+name, r.headline.markdown())
}
