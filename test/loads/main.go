package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
)

func main() {
	first := flag.Uint64("seed", 1, "the first seed")
	count := flag.Uint64("seeds", 500, "the number of seeds; a single seed is shown in detail")
	subject := flag.String("subject", workingTree, "the side to judge: "+workingTree+" or a commit")
	against := flag.String("against", "", "the other sides, with commas: commits, "+cacheAside+" and "+perRequest)
	defaults := flag.Bool("defaults", false, "leave MaxOrphanedLoads and MaxConcurrentLoads at their defaults")
	flag.Parse()

	var seeds []uint64
	for i := range *count {
		seeds = append(seeds, *first+i)
	}
	others := strings.FieldsFunc(*against, func(r rune) bool { return r == ',' })
	if err := compare(*subject, others, seeds, *defaults); err != nil {
		fmt.Fprintln(os.Stderr, "loads:", err)
		os.Exit(1)
	}
}

func compare(subject string, others []string, seeds []uint64, defaults bool) error {
	if len(seeds) == 0 {
		return errors.New("-seeds must be at least 1")
	}
	if !slices.ContainsFunc(others, isRelease) {
		return errors.New("-against must name at least one commit")
	}
	w, err := openWorkshop()
	if err != nil {
		return err
	}
	defer w.close()

	always, err := w.guideAlwaysInvalidates(subject)
	if err != nil {
		return err
	}
	if always {
		fmt.Printf("As in the guide of %s, a write invalidates even if it got no connection.\n", subject)
	}

	detailed := len(seeds) == 1
	var sides []side
	for i, name := range append([]string{subject}, others...) {
		s, err := w.run(name, seeds, runOptions{
			fresh: i == 0 || detailed, recovery: i == 0, trace: detailed, defaults: defaults, alwaysInvalidates: always,
		})
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		sides = append(sides, s)
	}

	c := comparison{subject: sides[0], others: sides[1:], defaults: defaults}
	if detailed {
		fmt.Print(c.details())
	} else {
		fmt.Print(c.summary())
	}
	figures := c.figures()
	fmt.Print(describeFigures(figures))
	if slices.ContainsFunc(figures, figure.missed) {
		return errors.New("a required figure is missed")
	}
	return nil
}
