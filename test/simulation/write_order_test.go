package simulation

import (
	"context"
	"fmt"
	"runtime/pprof"
	"strconv"
	"testing"

	"github.com/go-nearcache/nearcache/test/simulation/writeorder"
)

const (
	// workloadEvery is the distance between the seeds that have a workload of package writeorder too.
	workloadEvery = 20
	// onlyWorkloads is the value of -option with which a search runs those workloads alone.
	onlyWorkloads = "write order"
)

// writeOrder is the guarantee that only workloads check.
var writeOrder = guarantee{name: "a late write undoes no later one", class: wrongAnswer}

func hasWorkload(seed int) bool { return seed%workloadEvery == 0 }

// workloadOf returns the workload of a seed that has one. Consecutive workloads take turns with the setups.
func workloadOf(seed int) writeorder.Workload {
	setups := writeorder.Setups()
	return writeorder.Generate(setups[seed/workloadEvery%len(setups)], uint64(seed))
}

// judgeWorkload runs and checks the workload of a seed. Its findings have no scenario and no history.
func (c *campaign) judgeWorkload(t *testing.T, seed int) (findings []finding) {
	w := workloadOf(seed)
	defer c.watch(seed, w, *runLimit, exitWith).Stop()
	var h *writeorder.History
	var leaked bool
	pprof.Do(t.Context(), pprof.Labels("seed", strconv.Itoa(seed)), func(context.Context) {
		leaked = inBubble(t, func(*testing.T) { h = writeorder.Run(w) })
	})
	report := func(name string, problem any) {
		text := fmt.Sprintf("in a workload with %v: %v", w, problem)
		findings = append(findings, finding{violation: violation{guarantee: name, class: wrongAnswer, text: text}})
	}
	for _, undone := range h.Undone() {
		report(writeOrder.name, undone)
	}
	if h.Stuck != nil {
		report("nodes start and recover", h.Stuck)
	}
	if leaked {
		report("nothing leaks", "goroutines remain after Close")
	}
	return findings
}

// runWorkload is run without the seed's scenario.
func (c *campaign) runWorkload(t *testing.T, seed int) {
	c.note(t, seed, nil, c.judgeWorkload(t, seed))
}

// TestDefaultWorkloads runs one workload for each setup.
func TestDefaultWorkloads(t *testing.T) {
	t.Parallel()
	c := newCampaign()
	for i := range writeorder.Setups() {
		c.runWorkload(t, (1+i)*workloadEvery)
	}
	c.report(t)
}
