package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// drillVariable makes the program do one drill, and holds its request. Each drill has a process of its own, so that a client that panics
// or hangs ends only that drill.
const drillVariable = "NEARCACHE_DRILL"

// drillLimit is more than all waits of a drill together.
const drillLimit = 10 * time.Minute

type drillRequest struct {
	Event, Topology string
	Clients         []string // none stands for all
	Seed            uint64
	Untimed         bool
	Quota           quotaSettings
}

// beDrill does a drill, and prints its outcomes as JSON.
func beDrill(text string) error {
	var request drillRequest
	if err := json.Unmarshal([]byte(text), &request); err != nil {
		return fmt.Errorf("drills: %s: %w", drillVariable, err)
	}
	logging.Disable()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	run := runDrill
	switch {
	case request.isOverload():
		run = runOverload
	case request.isPool():
		run = runPool
	case request.isHeavyStall():
		run = runHeavyStall
	case request.isQuota():
		run = runQuota
	}
	results, err := run(ctx, request)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(results)
}

// panicking finds the message of a panic, and the actor in the label of its goroutine.
var panicking = regexp.MustCompile(`(?s)(panic: [^\n]*).*?\ngoroutine \d+ [^\n]*"actor": ?"([^/"]+)/([^"]+)"`)

// run does the drill. If a client of the library panics, that is its outcome, and the others do the drill again without it.
func (r drillRequest) run(ctx context.Context) ([]*outcome, error) {
	results, err := r.runProcess(ctx)
	if err == nil {
		return results, nil
	}
	match := panicking.FindStringSubmatch(err.Error())
	if match == nil {
		return nil, err
	}
	others := lists.Filter(eventNamed(r.Event).clientsOf(r.Clients), func(c *drillClient) bool { return c.name != match[2] || c.plain == "" })
	if r.Clients = lists.Map(others, func(c *drillClient) string { return c.name }); slices.Contains(r.Clients, match[2]) {
		return nil, err
	}
	results, err = r.run(ctx)
	return append(results, &outcome{Client: match[2], Phase: phase(match[3]), Never: true, Findings: []finding{{panicked, match[1]}}}), err
}

func (r drillRequest) runProcess(ctx context.Context) (results []*outcome, err error) {
	ctx, cancel := context.WithTimeout(ctx, drillLimit)
	defer cancel()
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	var complaints bytes.Buffer
	command := exec.CommandContext(ctx, program)
	command.Env, command.Stderr = append(os.Environ(), drillVariable+"="+string(text), "GODEBUG=tracebacklabels=1"), &complaints
	command.Cancel, command.WaitDelay = func() error { return command.Process.Signal(syscall.SIGTERM) }, rig.Patience
	output, err := command.Output()
	if err != nil {
		return nil, fmt.Errorf("%w: %.4000s", err, bytes.TrimSpace(complaints.Bytes()))
	}
	return results, json.Unmarshal(output, &results)
}

// drillOptions are the flags of a run of drills.
type drillOptions struct {
	untimed, verbose bool
	events, clients  string
	parallel         int
	quota            quotaSettings
}

func drillFlags() *drillOptions {
	o := new(drillOptions)
	flag.StringVar(&o.events, "event", "", "only these events, separated by commas")
	flag.StringVar(&o.clients, "client", "", "only these clients, separated by commas, and their plain clients")
	flag.BoolVar(&o.untimed, "untimed", false, "leave out the verdicts that depend on the speed of the machine")
	flag.BoolVar(&o.verbose, "v", false, "also print each instance of an expected failure, and the logs of quota events")
	flag.IntVar(&o.parallel, "parallel", 4, "how many run side by side")
	flag.Float64Var(&o.quota.Busy, "busy", 0.65, "in quota events, the share of its CPU limit that a warm node uses")
	flag.BoolVar(&o.quota.Margin, "margin", true, "in quota-pause and quota-hang, also find the highest share that recovers")
	flag.BoolVar(&o.quota.Traced, "traced", false, "in quota events, trace every request")
	flag.DurationVar(&o.quota.Distance, "distance", 0, "in quota events, add this to each round trip")
	flag.StringVar(&o.quota.Profiles, "profiles", "", "in quota events, write each node's CPU profile to this folder")
	return o
}

// chosen splits a list of names, all of which must be known.
func chosen(flagName, list string, known []string) ([]string, error) {
	names := strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
	for _, name := range names {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("drills: -%s has %q: it must be among %s", flagName, name, strings.Join(known, ", "))
		}
	}
	return names, nil
}

// clientNames returns the names of the clients, and of the ways to read in quota events.
func clientNames() []string {
	clients := lists.Map(drillClients, func(c *drillClient) string { return c.name })
	ways := lists.Map(readWays, func(w *readWay) string { return w.name })
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(clients, ways))))
}

func (o *drillOptions) requests(topology string, seed uint64) (requests []drillRequest, err error) {
	if !slices.Contains([]string{single, clustered, watched}, topology) {
		return nil, fmt.Errorf("drills: -topology is %q: for drills it must be single, cluster or sentinel", topology)
	}
	if o.parallel < 1 {
		return nil, fmt.Errorf("drills: -parallel is %d: it must be positive", o.parallel)
	}
	if o.quota.Busy <= 0 || o.quota.Busy >= 1 {
		return nil, fmt.Errorf("drills: -busy is %v: it must be between 0 and 1", o.quota.Busy)
	}
	events, err := chosen("event", o.events, lists.Map(drillEvents, func(e *drillEvent) string { return e.name }))
	if err != nil {
		return nil, err
	}
	clients, err := chosen("client", o.clients, clientNames())
	if err != nil {
		return nil, err
	}
	for _, e := range drillEvents {
		if e.atomic && len(events) == 0 && !migratesAtomically() {
			fmt.Printf("%s is left out: set %s to Redis 8.4 or Valkey 9\n", e.name, redistest.BinaryVariable)
			continue
		}
		if e.quota != nil && len(events) == 0 && runtime.GOOS != "linux" {
			fmt.Printf("%s is left out: it needs Linux\n", e.name)
			continue
		}
		if (len(events) == 0 || slices.Contains(events, e.name)) && e.concerns(clients) {
			requests = append(requests, drillRequest{
				Event: e.name, Topology: topology, Clients: clients, Seed: seed, Untimed: o.untimed, Quota: o.quota,
			})
		}
	}
	if len(requests) == 0 {
		return nil, errors.New("drills: none of these clients takes part in these events: " +
			"rings, name-moves and name-handover have only Attach and go-redis, " +
			"lossy events only loader, RequireBus and RequireKeyTracking, " +
			"dense events only cache, late and RequireKeyTracking, pool events only Attach and NewRueidis, " +
			"overload events only loader and RequireKeyTracking, and quota events have their own: see README.md")
	}
	return requests, nil
}

// migratesAtomically reports false for a server that cannot be found, which each drill then reports.
func migratesAtomically() bool {
	version, err := redistest.DefaultVersion(context.Background())
	return err == nil && version.MigratesAtomically()
}

// run does the drills and prints what came of them. It reports whether every failure was expected.
func (o *drillOptions) run(ctx context.Context, topology string, seed uint64) (kept bool, err error) {
	requests, err := o.requests(topology, seed)
	if err != nil {
		return false, err
	}
	fmt.Printf("%d drills, seed %d\n", len(requests), seed)
	began := time.Now()
	runs, slots := make([][]drillReport, len(requests)), make(chan struct{}, o.parallel)
	var all sync.WaitGroup
	for i, request := range requests {
		if request.isQuota() { // its nodes need their whole quotas, so it runs alone
			all.Wait()
		}
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			began := time.Now()
			runs[i] = confirm(request, expectedFailures, func() ([]*outcome, error) { return request.run(ctx) })
			fmt.Printf("  %-24s %5v  %v\n", request.Event, time.Since(began).Round(time.Second), settingsOf(seed, eventNamed(request.Event)))
		})
	}
	all.Wait()
	reports := slices.Concat(runs...)
	text, unexpected := describeDrills(reports, expectedFailures, o.verbose)
	fmt.Printf("\n%s\n%d drills in %v, %d unexpected failures, seed %d\n",
		text, len(requests), time.Since(began).Round(time.Second), unexpected, seed)
	return unexpected == 0, errors.Join(lists.Map(reports, func(r drillReport) error { return r.err })...)
}

// A drillReport is the verdict of one run of a drill.
type drillReport struct {
	drillRequest
	outcomes   []*outcome
	unrepeated []string // the failures of an earlier run, which this run has excused
	err        error    // the drill could not be done
}

// confirm runs a drill, and returns the runs that count. A call can fail by bad luck while that of the plain client
// does not. So a drill with only excusable failures runs once more, and passes if that run has no unexpected failure.
//
// A drill that could not be done is not repeated, because its error may hide lost data or a hung call.
func confirm(request drillRequest, expected expectations, run func() ([]*outcome, error)) []drillReport {
	once := func() drillReport {
		outcomes, err := run()
		if err != nil {
			err = fmt.Errorf("drills: drill %s: %w", request.Event, err)
		}
		return drillReport{drillRequest: request, outcomes: outcomes, err: err}
	}
	first := once()
	failures, excusable := first.unexpected(expected)
	if first.err != nil || len(failures) == 0 || !excusable {
		return []drillReport{first}
	}
	second := once()
	if again, _ := second.unexpected(expected); second.err != nil || len(again) > 0 {
		return []drillReport{first, second}
	}
	second.unrepeated = failures
	return []drillReport{second}
}

// unexpected describes the unexpected failures of a run, and reports whether bad luck could explain them all.
func (r drillReport) unexpected(expected expectations) (failures []string, excusable bool) {
	excusable = true
	for _, o := range r.outcomes {
		for _, f := range o.Findings {
			if expected.find(r.Event, o.Client, f.Check) == nil {
				failures = append(failures, f.describe(r.Event, o))
				excusable = excusable && !f.Check.inexcusable()
			}
		}
	}
	return failures, excusable
}
