package main

import (
	"cmp"
	"fmt"
)

// A level is the severity of one of doctor's findings.
type level string

const (
	fine    level = "ok"
	note    level = "note"    // advice: the deployment works, but could be better
	problem level = "problem" // something fails or will fail; sets exit code 1
)

// A finding is the outcome of one check.
type finding struct {
	About string   `json:"about"` // a server's address, or "the library"
	Check string   `json:"check"`
	Level level    `json:"level"`
	Text  string   `json:"text"`
	Redis []string `json:"redis,omitempty"` // the remedy, as commands for an administrator's redis-cli
	Shell []string `json:"shell,omitempty"` // the remedy, as shell commands
}

// labels renames some checks in the text output. The JSON output keeps the original names, which scripts may use.
var labels = map[string]string{"rights": "ACL", "pushes": "tracking"}

// A report prints doctor's findings one by one as text, or all at the end as JSON.
type report struct {
	out      *screen
	json     bool
	findings []finding
}

func (r *report) add(f finding) {
	before := ""
	if len(r.findings) > 0 {
		before = r.findings[len(r.findings)-1].About
	}
	r.findings = append(r.findings, f)
	if r.json {
		return
	}
	if f.About != before {
		fmt.Fprintln(r.out, r.out.paint(bold, clean(f.About)))
	}
	colours := map[level]string{fine: green, note: yellow, problem: red}
	const column = 2 + 7 + 2 + 9 + 1
	fmt.Fprintf(r.out, "  %s  %-9s ", r.out.paint(colours[f.Level], fmt.Sprintf("%-7s", f.Level)), cmp.Or(labels[f.Check], f.Check))
	r.out.wrap(column, clean(f.Text))
	// Commands are not wrapped, so that users can copy them.
	for _, line := range f.Redis {
		fmt.Fprintf(r.out, "%*sredis> %s\n", column, "", clean(line))
	}
	for _, line := range f.Shell {
		fmt.Fprintf(r.out, "%*s$ %s\n", column, "", clean(line))
	}
}

func (r *report) count(l level) (n int) {
	for _, f := range r.findings {
		if f.Level == l {
			n++
		}
	}
	return n
}

// end writes the summary. It returns errProblem if there is a problem.
func (r *report) end(interrupted bool) error {
	problems := r.count(problem)
	switch {
	case r.json:
		if err := r.out.json(map[string]any{"findings": r.findings, "problems": problems, "interrupted": interrupted}); err != nil {
			return err
		}
	case interrupted:
		fmt.Fprintf(r.out, "Interrupted before all checks ran. So far: %s.\n", plural(problems, "problem"))
	case problems == 0:
		fmt.Fprintln(r.out, r.out.paint(green, "No problem was found."))
	default:
		fmt.Fprintln(r.out, r.out.paint(red, plural(problems, "problem")+"."))
	}
	if problems > 0 {
		return errProblem
	}
	return nil
}
