package fleet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/test/loads/service"
)

// A Log holds the calls and queries of one run. Read it after the run.
type Log struct {
	Leaks     []string // see service.Result
	PeakLoads int      // see service.Result

	service        service.Service
	start          time.Time
	mu             sync.Mutex
	calls, queries []entry
}

type entry struct {
	service.Request
	took time.Duration
	err  error
}

// Forever is later than the end of any run.
const Forever = time.Duration(math.MaxInt64)

func (l *Log) now() time.Duration { return time.Since(l.start) }

func (l *Log) addCall(r service.Request, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls = append(l.calls, entry{r, l.now() - r.At, err})
}

func (l *Log) addQuery(node int, keys []int, began time.Duration, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	query := service.Request{At: began, Node: node, Kind: "query", Keys: keys}
	l.queries = append(l.queries, entry{query, l.now() - began, err})
}

// Tally sums up the calls and queries that began in a period.
func (l *Log) Tally(from, until time.Duration) service.Tally {
	var t service.Tally
	var latencies []time.Duration
	for _, call := range l.calls {
		if call.At < from || call.At >= until {
			continue
		}
		if !call.IsRead() {
			t.Writes++
			if call.err != nil {
				t.FailedWrites++
			}
			continue
		}
		t.Reads++
		latencies = append(latencies, call.took)
		if call.err != nil {
			t.Failed++
		}
		if l.service.IsHealthy(call.Request) {
			t.HealthyReads++
			if call.err != nil {
				t.HealthyFailed++
			}
		}
	}
	if len(latencies) > 0 {
		slices.Sort(latencies)
		t.P99 = latencies[(len(latencies)*99+99)/100-1]
	}
	for _, query := range l.queries {
		if query.At < from || query.At >= until {
			continue
		}
		t.Queries++
		t.Rows += len(query.Keys)
		if errors.Is(query.err, errRefused) {
			t.Refused++
		} else if query.err != nil {
			t.Cancelled++
		}
	}
	return t
}

// Result sums up a run whose requests arrived for that long.
func (l *Log) Result(seed uint64, length time.Duration) service.Result {
	const parts = 10
	r := service.Result{
		Seed: seed, Tally: l.Tally(0, Forever), Failures: make(map[string]int), Leaks: l.Leaks, PeakLoads: l.PeakLoads,
	}
	for part := range time.Duration(parts) {
		until := (part + 1) * length / parts
		if part == parts-1 {
			until = Forever
		}
		r.Timeline = append(r.Timeline, l.Tally(part*length/parts, until))
	}
	for _, call := range l.calls {
		if call.IsRead() && call.err != nil {
			r.Failures[cause(call.err)]++
		}
	}
	return r
}

// cause names an error without its key, and in the same words for every release.
func cause(err error) string {
	causes := []error{errRefused, errBrokenTransaction, errEndedTransaction, context.DeadlineExceeded, context.Canceled}
	for _, known := range causes {
		if errors.Is(err, known) {
			return known.Error()
		}
	}
	firstLine, _, _ := strings.Cut(err.Error(), "\n")
	return firstLine
}

// Trace returns a line for each call and query, in order of their start.
func (l *Log) Trace() string {
	entries := slices.Concat(l.calls, l.queries)
	slices.SortStableFunc(entries, func(a, b entry) int { return cmp.Compare(a.At, b.At) })
	var b strings.Builder
	for _, e := range entries {
		keys := fmt.Sprintf("key %d", e.Keys[0])
		if len(e.Keys) > 1 {
			keys += fmt.Sprintf(" and %d more", len(e.Keys)-1)
		}
		outcome := "ok"
		if e.err != nil {
			outcome = cause(e.err)
		}
		const format = "%9.4f s  node %d  %-7s  %-21s  took %8.4f s  %s\n"
		fmt.Fprintf(&b, format, e.At.Seconds(), e.Node, e.Kind, keys, e.took.Seconds(), outcome)
	}
	return b.String()
}
