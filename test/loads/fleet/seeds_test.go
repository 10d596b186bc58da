package fleet_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/test/loads/fleet"
	"github.com/go-nearcache/nearcache/test/loads/service"
)

var (
	seeds    = flag.String("seeds", "1,3,4", "the seeds to run, with commas")
	cells    = flag.String("cells", "derived-flushed-varying-0.7", "the cells to run, with commas")
	mixes    = flag.String("mixes", "mix-1-0", "the mixes to run, with commas")
	sideName = flag.String("side", "", "cache-aside or per-request; any other name runs the library")
	defaults = flag.Bool("defaults", false, "leave the limits of loads at their defaults")
	always   = flag.Bool("always-invalidates", false, "invalidate even after a write that got no connection")
	recovery = flag.Bool("recovery", false, "also run each seed without its event")
	results  = flag.String("results", "", "the folder that gets a file NAME.json for each seed, cell or mix")
	trace    = flag.String("trace", "", "the file that gets the calls and queries of the last seed or cell")
)

// TestSeeds is the program of one side: testing/synctest needs a test. The command test/loads sets its flags, and
// copies no other test file into a release. Without flags, the test shows that a few services get the right values.
func TestSeeds(t *testing.T) {
	side := fleet.Library(nearcache.Options{})
	switch *sideName {
	case "cache-aside":
		side = fleet.CacheAside
	case "per-request":
		side = fleet.PerRequest
	}
	for name := range strings.SplitSeq(*seeds, ",") {
		seed, err := strconv.ParseUint(name, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		t.Run(name, func(t *testing.T) {
			s := service.Generate(seed)
			s.AlwaysInvalidates = *always
			if *defaults {
				s = s.WithDefaultLimits()
			}
			log := run(t, s, side)
			if *trace != "" {
				write(t, *trace, []byte(log.Trace()))
			}
			if *results == "" {
				return
			}
			result := log.Result(seed, s.Traffic.Length)
			if settled, settles := s.SettledAt(); settles && *recovery {
				result.Recovery = &service.Recovery{
					AfterEvent:   log.Tally(settled, fleet.Forever),
					WithoutEvent: run(t, s.WithoutEvent(), side).Tally(settled, fleet.Forever),
				}
			}
			writeResult(t, name, result)
		})
	}
}

// TestCells is the same program for the capacity table. There, the side per-request has a pool in place of the limit.
func TestCells(t *testing.T) {
	table := service.Cells()
	side, serviceOf := fleet.Library(nearcache.Options{RemoteTimeout: service.CellDeadline / 2}), service.Cell.Limited
	if *sideName == "per-request" {
		side, serviceOf = fleet.PerRequest, service.Cell.Pooled
	}
	for name := range strings.SplitSeq(*cells, ",") {
		i := slices.IndexFunc(table, func(c service.Cell) bool { return c.String() == name })
		if i < 0 {
			t.Fatalf("there is no cell %q", name)
		}
		t.Run(name, func(t *testing.T) {
			log := run(t, serviceOf(table[i]), side)
			if *trace != "" {
				write(t, *trace, []byte(log.Trace()))
			}
			if *results == "" {
				return
			}
			result := log.Result(0, service.CellLength)
			result.Tally = log.Tally(service.CellWarmUp, fleet.Forever)
			writeResult(t, name, result)
		})
	}
}

// TestMixes is the same program for the mixes of readers.
func TestMixes(t *testing.T) {
	side := fleet.Limited
	if *sideName == "per-request" {
		side = fleet.Pooled
	}
	for name := range strings.SplitSeq(*mixes, ",") {
		var seed uint64
		var round int
		if _, err := fmt.Sscanf(name, service.MixName, &seed, &round); err != nil {
			t.Fatalf("there is no mix %q: %v", name, err)
		}
		t.Run(name, func(t *testing.T) {
			result := runMix(t, service.GenerateMix(seed, round), side)
			if result.PeakLoads == 0 {
				t.Error("no query has run")
			}
			if *results != "" {
				writeResult(t, name, result)
			}
		})
	}
}

func runMix(t *testing.T, m service.Mix, side fleet.MixSide) (result service.Result) {
	t.Helper()
	virtualtime.Test(t, func(t *testing.T) { result = fleet.RunMix(t, m, side) })
	return result
}

func run(t *testing.T, s service.Service, side fleet.Side) (log *fleet.Log) {
	t.Helper()
	virtualtime.Test(t, func(t *testing.T) { log = fleet.Run(t, s, side) })
	return log
}

func writeResult(t *testing.T, name string, result service.Result) {
	t.Helper()
	encoded, err := json.Marshal(result)
	if err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(*results, name+".json"), encoded)
}

func write(t *testing.T, path string, data []byte) {
	t.Helper()
	if err := os.WriteFile(path, data, 0o644); err != nil {
		t.Fatal(err)
	}
}
