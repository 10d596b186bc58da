package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/go-nearcache/nearcache/test/loads/service"
)

const allCells = "all"

// A selection says which services run.
type selection struct {
	first        uint64 // the first seed, of both the generated services and the mixes
	seeds, mixes uint64 // how many
	cells        string // see selectCells
}

func main() {
	var wanted selection
	flag.Uint64Var(&wanted.first, "seed", 1, "the first seed")
	flag.Uint64Var(&wanted.seeds, "seeds", 500, "the number of seeds; a single seed is shown in detail")
	flag.Uint64Var(&wanted.mixes, "mixes", 0, "the number of mixes of readers")
	flag.StringVar(&wanted.cells, "cells", "", "the cells of the capacity table: "+allCells+" or a regular expression")
	subject := flag.String("subject", workingTree, "the side to judge: "+workingTree+" or a commit")
	against := flag.String("against", "", "the other sides, with commas: commits, "+cacheAside+" and "+perRequest)
	defaults := flag.Bool("defaults", false, "leave MaxOrphanedLoads and MaxConcurrentLoads at their defaults")
	flag.Parse()

	others := strings.FieldsFunc(*against, func(r rune) bool { return r == ',' })
	if err := compare(*subject, others, wanted, *defaults); err != nil {
		fmt.Fprintln(os.Stderr, "loads:", err)
		os.Exit(1)
	}
}

func compare(subject string, others []string, wanted selection, defaults bool) error {
	releases := slices.DeleteFunc(slices.Clone(others), func(name string) bool { return !isRelease(name) })
	seeds := seedSuite(wanted.first, wanted.seeds)
	cells, err := selectCells(wanted.cells)
	judgesLimits := len(cells) > 0 || wanted.mixes > 0
	switch {
	case err != nil:
		return err
	case len(seeds.names) == 0 && !judgesLimits:
		return errors.New("-seeds must be at least 1, unless -cells or -mixes is set")
	case len(releases) == 0:
		return errors.New("-against must name at least one commit")
	case judgesLimits && (defaults || !isRelease(subject)):
		return errors.New("-cells and -mixes judge the library's limits: omit them with -defaults, or for cache-aside")
	}
	w, err := openWorkshop()
	if err != nil {
		return err
	}
	defer w.close()

	var seedFigures, cellFigures, mixFigures []figure
	if len(seeds.names) > 0 {
		if seedFigures, err = w.compareSeeds(subject, others, seeds, defaults); err != nil {
			return err
		}
	}
	if len(cells) > 0 {
		if cellFigures, err = w.compareCells(subject, releases[len(releases)-1], cells); err != nil {
			return err
		}
	}
	if wanted.mixes > 0 {
		if mixFigures, err = w.compareMixes(subject, wanted.first, wanted.mixes); err != nil {
			return err
		}
	}
	figures := slices.Concat(seedFigures, cellFigures, mixFigures)
	fmt.Print(describeFigures(figures))
	if slices.ContainsFunc(figures, figure.missed) {
		return errors.New("a required figure is missed")
	}
	return nil
}

func selectCells(pattern string) ([]service.Cell, error) {
	switch pattern {
	case "":
		return nil, nil
	case allCells:
		return service.Cells(), nil
	}
	wanted, err := regexp.Compile(pattern)
	if err != nil {
		return nil, fmt.Errorf("-cells: %w", err)
	}
	cells := slices.DeleteFunc(service.Cells(), func(c service.Cell) bool { return !wanted.MatchString(c.String()) })
	if len(cells) == 0 {
		return nil, fmt.Errorf("-cells %q matches no cell: use a part of a name such as %v", pattern, service.Cells()[0])
	}
	return cells, nil
}

// compareSeeds runs the seeds on all sides, and prints their report.
func (w *workshop) compareSeeds(subject string, others []string, seeds suite, defaults bool) ([]figure, error) {
	always, err := w.guideAlwaysInvalidates(subject)
	if err != nil {
		return nil, err
	}
	if always {
		fmt.Printf("As in the guide of %s, a write invalidates even if it got no connection.\n", subject)
	}

	detailed := len(seeds.names) == 1
	var sides []side
	for i, name := range append([]string{subject}, others...) {
		s, err := w.run(name, seeds, runOptions{
			fresh: i == 0 || detailed, recovery: i == 0, trace: detailed, defaults: defaults, alwaysInvalidates: always,
		})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		sides = append(sides, s)
	}

	c := comparison{subject: sides[0], others: sides[1:], defaults: defaults}
	if detailed {
		fmt.Print(c.details())
	} else {
		fmt.Print(c.summary())
	}
	return c.figures(), nil
}

// compareCells runs the cells on the subject, a release and the pool alone, and prints their report.
func (w *workshop) compareCells(subject, release string, cells []service.Cell) ([]figure, error) {
	detailed := len(cells) == 1
	var sides []side
	for i, name := range []string{subject, release, perRequest} {
		s, err := w.run(name, cellSuite(cells), runOptions{fresh: i == 0 || detailed, trace: detailed})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		sides = append(sides, s)
	}

	if detailed {
		var p page
		describeRuns(&p, sides, service.CellLength)
		fmt.Print(p.String())
	}
	t := newTable(cells, sides[0], sides[1], sides[2])
	fmt.Print(t.summary())
	return t.figures(), nil
}
