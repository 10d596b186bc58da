package main

import (
	"fmt"
	"strconv"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/sampleservice"
)

// buildCells are sorted by their number of types.
type buildCells []*buildCell

// find returns a cell, or nil if it did not run.
func (cells buildCells) find(library sampleservice.Library, types int) *buildCell {
	for _, c := range cells {
		if c.service.Library.ID == library.ID && c.service.Types == types {
			return c
		}
	}
	return nil
}

func (c *buildCell) handlerSeconds() float64 {
	return median(lists.Map(c.rounds, func(r buildRound) float64 { return r.handler.seconds }))
}

func (c *buildCell) cachesSeconds() float64 {
	return median(lists.Map(c.rounds, func(r buildRound) float64 { return r.caches.seconds }))
}

func (c *buildCell) peakMB() float64 {
	return median(lists.Map(c.rounds, func(r buildRound) float64 { return max(r.caches.peakMB, r.handler.peakMB) }))
}

// addedMB returns what a cell's binary has beyond that with one type. ok is false if there is no such pair.
func (cells buildCells) addedMB(c *buildCell) (added float64, ok bool) {
	single := cells.find(c.service.Library, 1)
	if single == nil || single == c {
		return 0, false
	}
	return c.binaryMB - single.binaryMB, true
}

func (cells buildCells) report() report {
	return report{
		rows:    cells.verdicts(),
		intro:   "Times are CPU seconds of `go build` after an edit of one package. Figures are medians of the rounds.",
		details: []table{cells.table()},
	}
}

// verdicts judges Cache with many types. A figure is left out if one of its cells did not run.
func (cells buildCells) verdicts() (rows []row) {
	own := cells.find(sampleservice.Cache, manyTypes)
	if own == nil {
		return nil
	}
	rows = append(rows, cells.editVerdicts(own, "the handler", (*buildCell).handlerSeconds)...)
	rows = append(rows, cells.editVerdicts(own, "the caches", (*buildCell).cachesSeconds)...)

	what := fmt.Sprintf("%d types: the compiler's peak memory", manyTypes)
	rows = append(rows, megabyteVerdicts(what, "%.0f MB", own.peakMB(), 600, 300)...)

	if added, ok := cells.addedMB(own); ok {
		what := fmt.Sprintf("what %d further types add to the binary", manyTypes-1)
		rows = append(rows, megabyteVerdicts(what, "%.2f MB", added, 2, 0.5)...)
	}
	return rows
}

// editVerdicts requires that an edit costs no more than with sturdyc. The target is three times rueidisaside's cost.
func (cells buildCells) editVerdicts(own *buildCell, edited string, seconds func(*buildCell) float64) (rows []row) {
	against := func(peer *buildCell) (what string, cost float64, note string) {
		what = fmt.Sprintf("%d types: CPU after an edit of %s, against %s", manyTypes, edited, peer.service.Library.Name)
		return what, seconds(own) / seconds(peer), fmt.Sprintf(" (%.1f s to %.1f s)", seconds(own), seconds(peer))
	}
	if peer := cells.find(sampleservice.Sturdyc, manyTypes); peer != nil {
		what, cost, note := against(peer)
		rows = append(rows, row{what: what, figure: fmt.Sprintf("%.2f×%s", cost, note)}, requiredAtMost(cost, 1))
	}
	if peer := cells.find(sampleservice.Aside, manyTypes); peer != nil {
		what, cost, note := against(peer)
		rows = append(rows, atMost(what, cost, 3, note))
	}
	return rows
}

func megabyteVerdicts(what, format string, figure, limit, target float64) []row {
	return []row{
		{what, fmt.Sprintf(format, figure), fmt.Sprintf("≤ %g MB", target), figure <= target},
		required(fmt.Sprintf("≤ %g MB", limit), figure <= limit),
	}
}

func (cells buildCells) table() table {
	t := table{{
		"contender", "types", "edit of the handler", "edit of the caches", "compiler's memory",
		"binary", "added to 1 type", "rounds",
	}}
	for _, c := range cells {
		growth := ""
		if added, ok := cells.addedMB(c); ok {
			growth = fmt.Sprintf("%.2f MB", added)
		}
		t = append(t, []string{
			c.service.Library.Name,
			strconv.Itoa(c.service.Types),
			fmt.Sprintf("%.1f s", c.handlerSeconds()),
			fmt.Sprintf("%.1f s", c.cachesSeconds()),
			fmt.Sprintf("%.0f MB", c.peakMB()),
			fmt.Sprintf("%.1f MB", c.binaryMB),
			growth,
			strconv.Itoa(len(c.rounds)),
		})
	}
	return t
}
