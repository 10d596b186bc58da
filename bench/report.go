package main

import (
	"fmt"
	"strings"
	"text/tabwriter"
)

// A report is the result of one suite.
type report struct {
	rows    []row
	intro   string // describes the details
	details []table

	chart     string // an SVG, or ""
	chartFile string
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

// requiredName marks a row that has no figure of its own, but a limit that the figure above it must keep.
const requiredName = "  required"

// required returns the row of such a limit. A target may be missed, but a requirement must hold.
func required(limit string, met bool) row { return row{what: requiredName, target: limit, met: met} }

func requiredAtMost(ratio, limit float64) row {
	return required(fmt.Sprintf("≤ %.2f×", limit), ratio <= limit)
}

const (
	missedVerdict = "missed"
	failedVerdict = "FAILED"
)

func (r row) verdict() string {
	switch {
	case r.target == "":
		return ""
	case r.met:
		return "met"
	case r.what == requiredName:
		return failedVerdict
	}
	return missedVerdict
}

// shortfalls counts the missed targets, and describes the figures that fail a requirement.
func (r report) shortfalls() (missed int, failed []string) {
	for i, row := range r.rows {
		switch row.verdict() {
		case missedVerdict:
			missed++
		case failedVerdict:
			above := r.rows[i-1]
			what := strings.TrimSpace(above.what)
			failed = append(failed, fmt.Sprintf("%s: %s, required %s", what, above.figure, row.target))
		}
	}
	return missed, failed
}

// text returns the report for contributors, with targets and requirements.
func (r report) text() string {
	rows := table{{"measurement", "result", "target", ""}}
	for _, row := range r.rows {
		rows = append(rows, []string{row.what, row.figure, row.target, row.verdict()})
	}
	return r.format(rows, table.text)
}

// markdown returns the report for users, with only the figures.
func (r report) markdown() string {
	rows := table{{"measurement", "result"}}
	for _, row := range r.rows {
		if row.what != requiredName {
			rows = append(rows, []string{row.what, row.figure})
		}
	}
	return r.format(rows, table.markdown)
}

// format returns the rows and then the details, each followed by an empty line.
func (r report) format(rows table, layout func(table) string) string {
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
