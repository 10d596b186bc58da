package main

import (
	"fmt"

	"github.com/go-nearcache/nearcache/test/loads/service"
)

// summary reports the means, and then each cell that needs attention.
func (t table) summary() string {
	var p page
	p.line("\nmean failed reads\t%s\t%s\tpool alone\tcells\tmiss the target\tlost", t.subject, t.release)
	for _, redis := range []service.RedisState{service.Healthy, service.Slow, service.Down, service.Flushed} {
		part := table{rows: t.where(func(r row) bool { return r.cell.Redis == redis })}
		part.describeMeans(&p, "Redis "+string(redis))
	}
	t.describeMeans(&p, "all cells")
	t.describeRows(&p, fmt.Sprintf("Over %d points above the pool alone", targetPoints), row.missesTarget)
	t.describeRows(&p, fmt.Sprintf("Over %d point above %s", worsePoints, t.release), row.worseThanRelease)
	t.describeRows(&p, fmt.Sprintf("Over %d loads at once", service.CellLimit), row.exceedsLimit)
	t.describeRows(&p, "Goroutines outlive Close", row.leaks)
	return p.String()
}

func (t table) describeMeans(p *page, name string) {
	if len(t.rows) == 0 {
		return
	}
	var subject, release, pool float64
	for _, r := range t.rows {
		subject += r.subject.FailedPercent()
		release += r.release.FailedPercent()
		pool += r.pool.FailedPercent()
	}
	cells := float64(len(t.rows))
	p.line("%s\t%.1f %%\t%.1f %%\t%.1f %%\t%d\t%d\t%d", name, subject/cells, release/cells, pool/cells,
		len(t.rows), len(t.where(row.missesTarget)), len(t.where(row.lost)))
}

func (t table) describeRows(p *page, title string, holds func(row) bool) {
	rows := t.where(holds)
	if len(rows) == 0 {
		return
	}
	p.line("\n%s:", title)
	p.line("  cell\t%s\t%s\tpool alone\tloads at once\tgoodput\ttarget", t.subject, t.release)
	for _, r := range rows {
		p.line("  %v\t%.1f %%\t%.1f %%\t%.1f %%\t%d\t%.0f %%\t%s", r.cell, r.subject.FailedPercent(),
			r.release.FailedPercent(), r.pool.FailedPercent(), r.subject.PeakLoads, r.goodput(), r.describeTarget())
	}
}

func (r row) describeTarget() string {
	gap, known := knownGap(r.cell)
	switch {
	case !r.missesTarget():
		return "met"
	case !known:
		return "LOST"
	case r.lost():
		return fmt.Sprintf("LOST: needs a goodput of %v %%", gap.minGoodput)
	default:
		return "known gap: " + gap.cause
	}
}
