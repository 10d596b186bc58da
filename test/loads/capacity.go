package main

import (
	"fmt"
	"slices"

	"github.com/go-nearcache/nearcache/test/loads/service"
)

const (
	targetPoints = 5 // more of a cell's reads may fail than with the pool alone
	worsePoints  = 1 // more failed reads than with the release are reported
)

// A table compares three sides in the cells of the capacity table.
type table struct {
	subject, release string
	rows             []row
}

// A row has the results of one cell. All sides have made the same reads.
type row struct {
	cell                   service.Cell
	subject, release, pool service.Result
}

func newTable(cells []service.Cell, subject, release, pool side) table {
	t := table{subject: subject.name, release: release.name}
	for i, cell := range cells {
		t.rows = append(t.rows, row{cell, subject.results[i], release.results[i], pool.results[i]})
	}
	return t
}

func (t table) where(holds func(row) bool) []row {
	return slices.DeleteFunc(slices.Clone(t.rows), func(r row) bool { return !holds(r) })
}

func (r row) failsMore(other service.Result, points int) bool {
	return 100*(r.subject.Failed-other.Failed) > points*r.subject.Reads
}

func (r row) missesTarget() bool     { return r.failsMore(r.pool, targetPoints) }
func (r row) worseThanRelease() bool { return r.failsMore(r.release, worsePoints) }
func (r row) exceedsLimit() bool     { return r.subject.PeakLoads > service.CellLimit }
func (r row) leaks() bool            { return len(r.subject.Leaks) > 0 }

// goodput returns the subject's successful reads, in percent of those with the pool alone.
func (r row) goodput() float64 {
	return float64(100*(r.subject.Reads-r.subject.Failed)) / float64(max(1, r.pool.Reads-r.pool.Failed))
}

// lost reports whether a cell misses the target, and no known gap explains that.
func (r row) lost() bool {
	gap, known := knownGap(r.cell)
	explained := known && r.goodput() >= gap.minGoodput
	return r.missesTarget() && !explained
}

// A gap is a reason why the library misses the target.
type gap struct {
	cause      string
	minGoodput float64 // below today's results by more than their noise
}

func knownGap(c service.Cell) (g gap, known bool) {
	slow := c.Redis == service.Slow
	switch {
	case slow && c.Workload == service.Nested:
		return gap{"round trips of two caches use up the deadline", 0}, true
	case slow && c.Workload == service.Derived:
		return gap{"a computation keeps its turn during round trips", 5}, true
	case slow && c.QueryTimes != service.Quick:
		return gap{"a load keeps its slot while it takes its lease", 35}, true
	case c.QueryTimes == service.Varying && c.Demand > 1:
		return gap{"long queries keep their slots as orphans", 75}, true
	case (c.Workload == service.Nested || c.Workload == service.Derived) && c.Demand > 1:
		return gap{"the inner load of a cancelled load goes on as an orphan", 85}, true
	case c.Redis == service.Down && c.Demand == 1.3:
		return gap{"the queue keeps its order until it loses a reader", 89}, true
	default:
		return gap{}, false
	}
}

func (t table) figures() []figure {
	count := func(name string, holds func(row) bool) figure {
		return figure{name: name, unit: "cells", value: float64(len(t.where(holds)))}
	}
	misses := len(t.where(row.missesTarget))
	return []figure{
		count(fmt.Sprintf("cells lost against the pool (%d of %d miss the target)", misses, len(t.rows)), row.lost),
		count("cells that exceed the limit", row.exceedsLimit),
		count("cells with goroutines after Close", row.leaks),
	}
}
