package main

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/go-nearcache/nearcache/internal/testenv/measure"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// The write workload: a service of several nodes reads rows through its cache, and invalidates a row after each commit.
const (
	serviceNodes   = 3
	serviceWorkers = 48
	zipfExponent   = 1.01
	serviceRound   = 200 * time.Millisecond
	timedReads     = 16 // one read in so many is timed, because two clock readings cost as much as a hit
)

// A scenario is one table of the workload, with the throughput that nearcache must reach against other strategies.
//
// Each commit costs a deletion, a lease, a store and a read on each node. Readers of a busy key also wait for its one
// load, whereas plain cache-aside loads in parallel, and keeps stale values.
type scenario struct {
	delay   time.Duration // added to each round trip
	writes  float64       // the share of commits among the operations
	share   float64       // nearcache's target, of the bare protocol's reads; 0 is none
	atLeast map[string]float64
}

var structScenarios = []scenario{
	{0, 0.001, 0.6, map[string]float64{asideName: 8}},
	{time.Millisecond, 0.001, 0, map[string]float64{asideName: 4}},
	{0, 0.01, 0.6, map[string]float64{asideName: 2.5}},
	{time.Millisecond, 0.01, 0, map[string]float64{asideName: 1.5}},
	{0, 0.1, 0.5, map[string]float64{asideName: 1.25, plainName: 1}},
	{time.Millisecond, 0.1, 0, map[string]float64{asideName: 1.3}},
}

var stringScenarios = []scenario{
	{0, 0.001, 0, map[string]float64{asideName: 3}},
	{0, 0.01, 0, map[string]float64{asideName: 1.6}},
	{0, 0.1, 0, map[string]float64{asideName: 1.1}},
}

func (s scenario) onLoopback() bool { return s.delay == 0 }

func (s scenario) String() string {
	if s.onLoopback() {
		return fmt.Sprintf("%g %% writes", 100*s.writes)
	}
	return fmt.Sprintf("%g %% writes, %v away", 100*s.writes, s.delay)
}

// A service is one strategy with its own nodes, source and keys.
type service struct {
	strategy
	source *source
	keys   []string
	nodes  []serviceNode

	prepared float64 // the share of writes that the caches' state belongs to
}

func openService(ctx context.Context, s strategy, server *redistest.Server, net *network, keyPrefix string) (*service, error) {
	v := &service{strategy: s, source: new(source)}
	for row := range sourceRows {
		v.keys = append(v.keys, keyPrefix+strconv.Itoa(row))
	}
	d := deployment{server: server, network: net, prefix: keyPrefix, source: v.source, shared: new(sync.Map)}
	for range serviceNodes {
		node, err := s.open(ctx, d)
		if err != nil {
			v.close()
			return nil, fmt.Errorf("%s: %w", s.name, err)
		}
		v.nodes = append(v.nodes, node)
	}
	return v, nil
}

func (v *service) close() {
	for _, node := range v.nodes {
		node.close()
	}
}

func (v *service) write(ctx context.Context, node, row int) error {
	return v.source.commit(row, func() error { return v.nodes[node].invalidate(ctx, v.keys[row]) })
}

// prepare gives the caches the state that a long run would leave, which rare keys would take minutes to reach.
// For each row it draws the reads since the last commit. Two reads on a node have the effect of any larger number.
func (v *service) prepare(ctx context.Context, writes float64) error {
	if v.prepared == writes {
		return nil
	}
	v.prepared = writes
	random := rand.New(rand.NewPCG(1, 2))
	var group errgroup.Group
	group.SetLimit(serviceWorkers)
	for row := range sourceRows {
		var readers []int
		var reads [serviceNodes]int
		for len(readers) < 2*serviceNodes && random.Float64() >= writes {
			node := random.IntN(serviceNodes)
			if reads[node]++; reads[node] <= 2 {
				readers = append(readers, node)
			}
		}
		group.Go(func() error {
			if len(readers) < 2*serviceNodes {
				if err := v.write(ctx, row%serviceNodes, row); err != nil {
					return err
				}
			}
			for _, node := range readers {
				if _, err := v.nodes[node].get(ctx, v.keys[row]); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return group.Wait()
}

// A tally is what a service did in the rounds of one scenario.
type tally struct {
	readsPerSecond        []float64 // by round
	latencies             measure.Samples
	reads, stale, commits int
	queries, commands     int
	stalest               time.Duration
}

func (t *tally) rate() float64           { return spreadOf(t.readsPerSecond).median }
func (t *tally) staleShare() float64     { return float64(t.stale) / float64(t.reads) }
func (t *tally) perCommit(n int) float64 { return float64(n) / float64(t.commits) }

// work runs one worker until stop is set. It takes its rows from a sequence, because drawing one costs as much as a hit.
func (v *service) work(ctx context.Context, node int, rows []uint16, writes float64, stop *atomic.Bool) (t tally, err error) {
	untilCommit := func() int { return int(rand.ExpFloat64()/writes + 0.5) }
	get, next := v.nodes[node].get, untilCommit()
	for i := rand.IntN(len(rows)); !stop.Load(); i++ {
		if i == len(rows) {
			i = 0
		}
		row := int(rows[i])
		if next--; next <= 0 {
			t.commits++
			next += max(untilCommit(), 1)
			if err := v.write(ctx, node, row); err != nil {
				return t, err
			}
			continue
		}
		var began time.Time
		if t.reads++; t.reads%timedReads == 0 {
			began = time.Now()
		}
		overwritten := v.source.overwritten(row)
		version, err := get(ctx, v.keys[row])
		if err != nil {
			return t, err
		}
		if !began.IsZero() {
			t.latencies = append(t.latencies, time.Since(began))
		}
		if version < len(overwritten) {
			t.stale++
			t.stalest = max(t.stalest, time.Since(overwritten[version]))
		}
	}
	return t, nil
}

// countsOf returns how many commands a server has executed, including those that scripts called, and how many keys it holds.
func countsOf(ctx context.Context, server *redistest.Server) (commands, keys int, err error) {
	size, sizeErr := server.Command(ctx, "DBSIZE").AsInt64()
	info, infoErr := server.Command(ctx, "INFO", "stats").ToString()
	commands, err = strconv.Atoi(redistest.InfoField(info, "total_commands_processed"))
	return commands, int(size), cmp.Or(sizeErr, infoErr, err)
}

// reloadTrips counts the round trips from an invalidation to the next local hit, on the node that loads.
// The network is so slow that nothing else takes noticeable time.
func (v *service) reloadTrips(ctx context.Context, net *network) (trips int, err error) {
	const roundTrip, row, samples = 25 * time.Millisecond, 0, 5
	defer net.delay.Store(net.delay.Swap(int64(roundTrip)))
	var counts []float64
	for range samples {
		if err := v.write(ctx, 0, row); err != nil {
			return 0, err
		}
		time.Sleep(roundTrip) // the invalidation arrives
		began := time.Now()
		for took := roundTrip; took >= roundTrip; {
			asked := time.Now()
			if _, err := v.nodes[0].get(ctx, v.keys[row]); err != nil {
				return 0, err
			}
			took = time.Since(asked)
		}
		counts = append(counts, float64(time.Since(began)/roundTrip))
	}
	return int(median(counts)), nil
}

func structWrites(ctx context.Context, server *redistest.Server, rounds int) (report, error) {
	if slices.Contains(listed(*cellsFlag), bareID) {
		return sharesAgainst(listed(*baselineFlag), rounds)
	}
	if *baselineFlag != "" {
		return writesAgainst(listed(*baselineFlag), rounds)
	}
	return writeWorkload(ctx, server, rounds, "structs", strategiesFor(structRows), structScenarios)
}

func stringWrites(ctx context.Context, server *redistest.Server, rounds int) (report, error) {
	r, err := writeWorkload(ctx, server, rounds, "strings", strategiesFor(stringRows), stringScenarios)
	r.chart = "" // the manual shows that of the structs
	return r, err
}

// drawRows returns the sequence from which the workers take their rows.
func drawRows() []uint16 {
	rows, zipf := make([]uint16, 1<<22), rand.NewZipf(rand.New(rand.NewPCG(1, 2)), zipfExponent, 1, sourceRows-1)
	for i := range rows {
		rows[i] = uint16(zipf.Uint64())
	}
	return rows
}

// writeWorkload compares nearcache with other ways to cache a source that changes.
func writeWorkload(ctx context.Context, server *redistest.Server, rounds int, values string, strategies []strategy, scenarios []scenario) (r report, err error) {
	defer server.Command(ctx, "FLUSHALL")
	rows := drawRows()
	net := new(network)
	var services []*service
	for i, s := range strategies {
		v, err := openService(ctx, s, server, net, fmt.Sprintf("row%d:", i))
		if err != nil {
			return r, err
		}
		defer v.close()
		services = append(services, v)
	}

	r.intro = fmt.Sprintf("%d nodes, %d goroutines, %d %s of %d bytes, Zipf %g, a source that takes %v, and an invalidation after each commit.\n"+
		"A read is stale if it misses a commit whose invalidation had returned before the read began.",
		serviceNodes, serviceWorkers, sourceRows, values, rowBytes, zipfExponent, queryTime)
	var panels []panel
	mostQueries := 0.0
	for _, s := range scenarios {
		tallies, entrants, err := s.run(ctx, server, net, services, rows, rounds)
		if err != nil {
			return r, err
		}
		s.addTo(&r, tallies, entrants)
		if s.onLoopback() {
			panels = append(panels, panel{s.String(), tallies[:len(tallies)-limitStrategies]})
		}
		mostQueries = max(mostQueries, tallies[0].perCommit(tallies[0].queries))
	}
	r.chartFile, r.chart = "../docs/reads-under-writes.svg", drawChart(strategies, panels)
	r.rows = append(r.rows, row{"source queries per commit, in the worst scenario", fmt.Sprintf("%.3f", mostQueries), "≤ 1", mostQueries <= 1})

	reloads := table{{"strategy", "round trips of a reload", "staleness that it allows"}}
	for i, v := range services {
		reload := "no local cache"
		if v.name != plainName {
			trips, err := v.reloadTrips(ctx, net)
			if err != nil {
				return r, err
			}
			if reload = strconv.Itoa(trips); i == 0 {
				// A push does not say whose write it announces, so only a read can fill L1.
				const what = "round trips from an invalidation to the next L1 hit, on the loading node"
				r.rows = append(r.rows, row{what, reload, "≤ 2", trips <= 2}, required("≤ 3", trips <= 3))
			}
		}
		reloads = append(reloads, []string{v.name, reload, v.staleness})
	}
	r.details = append(r.details, reloads)
	return r, nil
}

// run lets the services take turns, and returns a tally and an entrant for each.
func (s scenario) run(
	ctx context.Context, server *redistest.Server, net *network, services []*service, rows []uint16, rounds int,
) ([]tally, []entrant, error) {
	tallies, entrants := make([]tally, len(services)), make([]entrant, len(services))
	for i, v := range services {
		entrants[i].name = v.name
		if err := v.prepare(ctx, s.writes); err != nil {
			return nil, nil, fmt.Errorf("%s: %w", v.name, err)
		}
	}
	defer net.delay.Store(net.delay.Swap(int64(s.delay)))
	for round := range rounds {
		for _, i := range turnOrder(len(services), round) {
			result, err := services[i].turn(ctx, server, net, rows, s.writes, &tallies[i])
			if err != nil {
				return nil, nil, err
			}
			entrants[i].turns = append(entrants[i].turns, result)
		}
	}
	return tallies, entrants, nil
}

// addTo adds the scenario's table, and the rows of its targets.
func (s scenario) addTo(r *report, tallies []tally, entrants []entrant) {
	details := table{{
		s.String(), "reads/s", "nearcache ÷ this", "p50", "p99",
		"queries/commit", "commands/commit", "stale reads", "stalest",
	}}
	own := entrants[0]
	for i, e := range entrants {
		t, lead := tallies[i], own.against(e)
		details = append(details, []string{
			e.name, spreadOf(e.rates()).asRate(), fmt.Sprintf("%.2f×", lead.median),
			measure.Round(t.latencies.Median()).String(), measure.Round(t.latencies.Quantile(0.99)).String(),
			fmt.Sprintf("%.3f", t.perCommit(t.queries)), fmt.Sprintf("%.1f", t.perCommit(t.commands)),
			fmt.Sprintf("%.2f %%", 100*t.staleShare()), measure.Round(t.stalest).String(),
		})
		if target, ok := s.atLeast[e.name]; ok {
			r.rows = append(r.rows, lead.atLeast(fmt.Sprintf("reads per second against %s, %v", e.name, s), target))
		}
	}
	r.details = append(r.details, details)
	if s.share > 0 {
		limit := slices.IndexFunc(entrants, func(e entrant) bool { return e.name == bareName })
		r.addShare(s.String(), s.share, entrants[limit], own)
	}
}
