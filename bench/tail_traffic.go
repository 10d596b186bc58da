package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// These are the published parameters of Twitter's cluster 24: see README.md.
const (
	tailZipf       = 1.37
	tailFirstReads = 0.0074 // of the reads; each reads a new key, which nobody reads again
	tailOperations = 5290   // reads and writes a second, on all nodes together
)

// These parameters are assumptions.
const (
	tailKeys    = 7_000_000
	tailHotKeys = 10_000 // so many fit into the local cache of a node
)

// A tailShape says how a request reads.
type tailShape struct {
	id, name string
	draws    int
	batched  bool
}

var (
	tenReads = tailShape{id: "reads", name: "ten reads", draws: 10}
	oneBatch = tailShape{id: "batch", name: "one batch", draws: 24, batched: true}
)

// A tailScenario is a workload of the suite tail. Reads and writes draw their keys from the same Zipf law.
type tailScenario struct {
	shape  tailShape
	writes float64 // the share of the operations
	values tailValues
}

var (
	smallBatches = tailScenario{oneBatch, 0.01, publishedValues}
	largeBatches = tailScenario{oneBatch, 0.01, largeValues}

	tailScenarios = []tailScenario{
		{tenReads, 0.002, publishedValues},
		{tenReads, 0.01, publishedValues},
		{oneBatch, 0.002, publishedValues},
		smallBatches,
		largeBatches,
	}
)

func (s tailScenario) String() string {
	return fmt.Sprintf("%s, %v%s", s.shape.name, rateScenario(s.writes), s.values.label)
}

// A tailRequest reads some users, and may then invalidate one.
type tailRequest struct {
	node    int
	reads   []shopRequest // in a row
	write   *shopRequest  // or nil
	sampled bool
}

func (r tailRequest) isSampled() bool { return r.sampled }

// ids returns the users that the request asks its cache for.
func (r tailRequest) ids() (ids []string) {
	for _, read := range r.reads {
		if read.batch != nil {
			ids = append(ids, read.batch...)
		} else {
			ids = append(ids, read.id)
		}
	}
	return ids
}

const tailIDBytes = 12

// tailID returns the id of the user with a rank. Rank 0 is the hottest. Ids have one length, so they sort by rank.
func tailID(rank uint64) string { return fmt.Sprintf("%0*d", tailIDBytes, rank) }

func isFirstRead(id string) bool { return id >= tailID(tailKeys) }

// plan draws the requests of a turn. The same seed gives the same requests.
func (s tailScenario) plan(seed uint64, period time.Duration) []tailRequest {
	random := rand.New(rand.NewPCG(seed, 0))
	ranks := rand.NewZipf(random, tailZipf, 1, tailKeys-1)
	reads := tailOperations * period.Seconds() * (1 - s.writes)
	plan := make([]tailRequest, int(reads)/s.shape.draws)

	ids := make([]string, len(plan)*s.shape.draws)
	for i := range ids {
		ids[i] = tailID(ranks.Uint64())
	}
	const newKeysPerSeed = 1_000_000
	for n, i := range pickShare(random, len(ids), tailFirstReads) {
		ids[i] = tailID(tailKeys + seed*newKeysPerSeed + uint64(n))
	}
	for i := range plan {
		plan[i].node = random.IntN(serviceNodes)
		plan[i].reads = s.shape.readsOf(ids[i*s.shape.draws:][:s.shape.draws])
	}

	writesPerRequest := float64(s.shape.draws) * s.writes / (1 - s.writes)
	for _, i := range pickShare(random, len(plan), writesPerRequest) {
		plan[i].write = &shopRequest{id: tailID(ranks.Uint64())}
	}
	for _, i := range pickShare(random, len(plan), sampledShare) {
		plan[i].sampled = true
	}
	return plan
}

// readsOf returns a read for each draw, or one batch without duplicates.
func (s tailShape) readsOf(draws []string) []shopRequest {
	if s.batched {
		return []shopRequest{batchOf(slices.Compact(slices.Sorted(slices.Values(draws))))}
	}
	return lists.Map(draws, func(id string) shopRequest { return shopRequest{id: id} })
}

func batchOf(ids []string) shopRequest { return shopRequest{id: ids[0], batch: ids} }

// heldAfterLongRun returns the tailHotKeys hottest users that each node has read since their last write, the coldest
// first.
func (s tailScenario) heldAfterLongRun() (held [serviceNodes][]string) {
	for node := range held {
		random := rand.New(rand.NewPCG(0, 1)) // all nodes see the same operations
		for rank := uint64(0); len(held[node]) < tailHotKeys; rank++ {
			if s.readersSinceLastWrite(random)[node] {
				held[node] = append(held[node], tailID(rank))
			}
		}
		slices.Reverse(held[node])
	}
	return held
}

// readersSinceLastWrite draws one user's operations backwards, until it finds a write or a read by every node.
func (s tailScenario) readersSinceLastWrite(random *rand.Rand) (hasRead [serviceNodes]bool) {
	for slices.Contains(hasRead[:], false) && random.Float64() >= s.writes {
		hasRead[random.IntN(serviceNodes)] = true
	}
	return hasRead
}

// coldIDs returns the users beyond the hot ones that the turns with the seeds 0 to turns read, without first reads.
func (s tailScenario) coldIDs(turns int) []string {
	var ids []string
	for seed := range uint64(1 + turns) {
		period := tailPeriod
		if seed == 0 {
			period = briefPeriod
		}
		for _, request := range s.plan(seed, period) {
			ids = append(ids, lists.Filter(request.ids(), isCold)...)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

func isCold(id string) bool { return id >= tailID(tailHotKeys) && !isFirstRead(id) }
