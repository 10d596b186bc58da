package main

import (
	"fmt"
	"slices"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/test/loads/service"
)

// A class of readers loses against the pool beyond these differences.
const (
	classPoints     = 10 // more of its reads fail
	lingeringPoints = 2  // of its reads fail long after a lock, although the pool fails almost none
	slowdownPercent = 50 // fewer reads of its patient workers
)

const (
	maxLostMixesPercent = 4  // the required figure
	minDirectGoodput    = 25 // percent of the pool's successful reads: see inKnownGap
	maxRounds           = 16
)

// A contest compares the subject with the pool on one mix. Its tallies are sums over the rounds, by class.
type contest struct {
	seed          uint64
	mix           service.Mix
	subject, pool []service.Tally
	peakLoads     int // of the subject
	rounds        int
}

func newContest(seed uint64) *contest {
	mix := service.GenerateMix(seed, 0)
	n := len(mix.Classes)
	return &contest{seed: seed, mix: mix, subject: make([]service.Tally, n), pool: make([]service.Tally, n)}
}

func (c *contest) addRound(subject, pool service.Result) {
	for i := range c.mix.Classes {
		c.subject[i].Reads += subject.Classes[i].Reads
		c.subject[i].Failed += subject.Classes[i].Failed
		c.pool[i].Reads += pool.Classes[i].Reads
		c.pool[i].Failed += pool.Classes[i].Failed
	}
	c.peakLoads = max(c.peakLoads, subject.PeakLoads)
	c.rounds++
}

// harmTo returns how much worse than the pool the subject treats a class. It is 1 at each of the three thresholds.
func (c *contest) harmTo(class int) float64 {
	subject, pool, readers := c.subject[class], c.pool[class], c.mix.Classes[class]
	harm := (subject.FailedPercent() - pool.FailedPercent()) / classPoints
	if poolRecovers := c.mix.Lock > 0 && pool.FailedPercent() < 0.5; poolRecovers {
		harm = max(harm, subject.FailedPercent()/lingeringPoints)
	}
	if readers.Workers > 0 && readers.Ending == service.Patient {
		slowdown := float64(100*(pool.Reads-subject.Reads)) / float64(max(1, pool.Reads))
		harm = max(harm, slowdown/slowdownPercent)
	}
	return harm
}

func (c *contest) worstHarm() (worst float64) {
	for class := range c.mix.Classes {
		worst = max(worst, c.harmTo(class))
	}
	return worst
}

// inKnownGap reports whether a class of direct readers waits behind nested loads, but is not starved by them.
func (c *contest) inKnownGap(class int) bool {
	subject, pool := c.subject[class], c.pool[class]
	behindNested := !c.mix.Classes[class].IsNested() && slices.ContainsFunc(c.mix.Classes, service.Class.IsNested)
	return behindNested && 100*(subject.Reads-subject.Failed) >= minDirectGoodput*(pool.Reads-pool.Failed)
}

type classVerdict string

const (
	classOK    classVerdict = "ok"
	classInGap classVerdict = "known gap"
	classLost  classVerdict = "LOST"
)

func (c *contest) verdictOn(class int) classVerdict {
	switch {
	case c.harmTo(class) <= 1:
		return classOK
	case c.inKnownGap(class):
		return classInGap
	default:
		return classLost
	}
}

func (c *contest) lost() bool {
	for class := range c.mix.Classes {
		if c.verdictOn(class) == classLost {
			return true
		}
	}
	return false
}

func (c *contest) missesTarget() bool { return c.worstHarm() > 1 }
func (c *contest) exceedsLimit() bool { return c.peakLoads > c.mix.Slots }

// decided reports whether the mix needs no further round. Near a threshold, one round is too noisy for a verdict.
func (c *contest) decided() bool {
	clearlyFine := c.worstHarm() < 0.6
	clearlyLost := c.worstHarm() > 2.5 && c.rounds > 1
	return clearlyFine || clearlyLost || c.rounds == maxRounds
}

// compareMixes runs the mixes of some seeds on the subject and on the pool, and prints their report.
func (w *workshop) compareMixes(subject string, first, count uint64) ([]figure, error) {
	var all []*contest
	for i := range count {
		all = append(all, newContest(first+i))
	}
	for open := slices.Clone(all); len(open) > 0; open = slices.DeleteFunc(open, (*contest).decided) {
		if err := w.runRound(subject, open); err != nil {
			return nil, err
		}
	}
	fmt.Print(describeContests(subject, all))
	return contestFigures(all), nil
}

func (w *workshop) runRound(subject string, contests []*contest) error {
	mixes := suite{test: "TestMixes", kind: "mixes"}
	for _, c := range contests {
		mixes.names = append(mixes.names, fmt.Sprintf(service.MixName, c.seed, c.rounds))
	}
	own, err := w.run(subject, mixes, runOptions{fresh: true})
	if err != nil {
		return fmt.Errorf("%s: %w", subject, err)
	}
	pool, err := w.run(perRequest, mixes, runOptions{})
	if err != nil {
		return fmt.Errorf("%s: %w", perRequest, err)
	}
	for i, c := range contests {
		c.addRound(own.results[i], pool.results[i])
	}
	return nil
}

// describeContests shows each class of the mixes that need attention, or of the only mix.
func describeContests(subject string, all []*contest) string {
	var p page
	for _, c := range all {
		if len(all) > 1 && !c.missesTarget() && !c.exceedsLimit() {
			continue
		}
		p.line("\nmix %d: %v; %d loads at once", c.seed, c.mix, c.peakLoads)
		for i, class := range c.mix.Classes {
			p.line("  %s\t%s fails %.1f %% of %d\tthe pool %.1f %% of %d\t%v", c.verdictOn(i), subject,
				c.subject[i].FailedPercent(), c.subject[i].Reads, c.pool[i].FailedPercent(), c.pool[i].Reads, class)
		}
	}
	return p.String()
}

func contestFigures(all []*contest) []figure {
	count := func(holds func(*contest) bool) int { return len(lists.Filter(all, holds)) }
	lost, misses := count((*contest).lost), count((*contest).missesTarget)
	return []figure{{
		name: fmt.Sprintf("mixes lost against the pool (%d of %d; %d more in the known gap)", lost, len(all), misses-lost),
		unit: "%", value: float64(100*lost) / float64(len(all)), limit: maxLostMixesPercent,
	}, {
		name: "mixes that exceed the limit", unit: "mixes", value: float64(count((*contest).exceedsLimit)),
	}}
}
