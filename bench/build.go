package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	_ "github.com/viccon/sturdyc" // keeps the version in go.mod, for the generated service

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/sampleservice"
)

const (
	buildSuite     = "build"
	maxBuildRounds = 3
	buildBudget    = 15.0 // CPU seconds after which a service starts no further round
	manyTypes      = sampleservice.MaxTypes
)

var buildLibraries = []sampleservice.Library{
	sampleservice.Cache,
	sampleservice.Tagged,
	sampleservice.CacheOf,
	sampleservice.Derived,
	sampleservice.Mirror,
	sampleservice.Aside,
	sampleservice.Sturdyc,
	sampleservice.Otter,
}

// A buildCell is one service and its measurements.
type buildCell struct {
	service  sampleservice.Service
	rounds   []buildRound
	spent    float64 // CPU seconds of all rounds
	binaryMB float64
}

// A buildRound is the cost of an edit of each of the two packages.
type buildRound struct{ caches, handler buildCost }

// builds measures what it costs to compile a service with many cached types.
func builds(ctx context.Context, _ *redistest.Server, rounds int) (report, error) {
	cells, err := chooseBuildCells(*cellsFlag)
	if err != nil {
		return report{}, err
	}
	scratch, err := os.MkdirTemp("", "nearcache-build")
	if err != nil {
		return report{}, err
	}
	defer os.RemoveAll(scratch)
	b := builder{scratch}
	if err := b.prepare(ctx, cells); err != nil {
		return report{}, err
	}
	for range max(1, min(rounds, maxBuildRounds)) {
		for _, c := range cells {
			if c.spent >= buildBudget {
				continue
			}
			if err := c.measure(ctx, b); err != nil {
				return report{}, fmt.Errorf("%s with %d types: %w", c.service.Library.Name, c.service.Types, err)
			}
		}
	}
	return cells.report(), nil
}

// measure adds a round. Revisions are random, because the build cache outlives a run.
func (c *buildCell) measure(ctx context.Context, b builder) error {
	// This build compiles all three packages, whether or not the service was built before.
	c.service.CachesRevision = rand.Text()
	caches, err := b.build(ctx, c.service, sampleservice.Caches, sampleservice.Handler, sampleservice.Main)
	if err != nil {
		return err
	}
	c.service.HandlerRevision = rand.Text()
	handler, err := b.build(ctx, c.service, sampleservice.Handler, sampleservice.Main)
	if err != nil {
		return err
	}
	c.rounds = append(c.rounds, buildRound{caches, handler})
	c.spent += caches.seconds + handler.seconds
	if c.binaryMB == 0 {
		c.binaryMB, err = b.strippedMB(ctx, c.service)
	}
	return err
}

// chooseBuildCells parses -cells. A dimension that the list does not name keeps its default values.
func chooseBuildCells(list string) (cells buildCells, err error) {
	ids := lists.Map(buildLibraries, func(l sampleservice.Library) string { return l.ID })
	var libraries []sampleservice.Library
	var sizes []int
	for _, word := range listed(list) {
		library := slices.Index(ids, word)
		types, _ := strconv.Atoi(word)
		switch {
		case library >= 0:
			libraries = append(libraries, buildLibraries[library])
		case 1 <= types && types <= manyTypes:
			sizes = append(sizes, types)
		default:
			return nil, fmt.Errorf("-cells: %q is unknown: use a number of types from 1 to %d, or one of %s",
				word, manyTypes, strings.Join(ids, ", "))
		}
	}
	if libraries == nil {
		libraries = buildLibraries
	}
	if sizes == nil {
		sizes = []int{1, manyTypes}
	}
	slices.Sort(sizes)
	for _, types := range slices.Compact(sizes) {
		for _, library := range libraries {
			service := sampleservice.Service{Library: library, Types: types, Parent: benchModule}
			cells = append(cells, &buildCell{service: service})
		}
	}
	return cells, nil
}
