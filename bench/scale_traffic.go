package main

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

// A traffic is a workload of the suite scale. Requests arrive at random times, each at a random node.
// Reads and writes draw their keys from the same Zipf law. A write is a deletion.
type traffic struct {
	name       string
	rate       float64 // requests a second, in the whole fleet
	keys       int
	zipf       float64
	writes     float64 // share of the requests
	firstReads float64 // share of the requests; each reads a new key, which nobody reads again
	valueBytes int
	localBytes int // of each node's cache; 0 leaves the library's default, which holds all keys
}

var traffics = []traffic{
	{name: "A", rate: 4000, keys: 500, zipf: 1.01, writes: 0.01, firstReads: 0.05, valueBytes: 200},
	{name: "B", rate: 8000, keys: 500, zipf: 1.2, writes: 0.002, firstReads: 0.02, valueBytes: 200},
	// C has the published parameters of Twitter's cluster 24: see README.md.
	{
		name: "C", rate: 5290, keys: sourceRows, zipf: 1.37, writes: 0.01, firstReads: 0.0074, valueBytes: 699,
		localBytes: 1 << 20,
	},
}

func (t traffic) String() string {
	text := fmt.Sprintf("%s: %s requests/s, %.2g %% writes, %.2g %% first reads",
		t.name, measure.Grouped(t.rate), 100*t.writes, 100*t.firstReads)
	if t.localBytes > 0 {
		text += fmt.Sprintf(", data %.0f times the size of L1", float64(t.keys*t.valueBytes)/float64(t.localBytes))
	}
	return text
}

// A request is one read or write.
type request struct {
	due   time.Duration // since the start of the round
	node  int
	key   string
	write bool
}

// rowKey returns a key of 32 bytes.
func rowKey(row int) string { return prefix + id(row) }

func (t traffic) rows(random *rand.Rand) *rand.Zipf {
	return rand.NewZipf(random, t.zipf, 1, uint64(t.keys-1))
}

// requests returns the requests of a round. They are the same for every strategy.
func (t traffic) requests(nodes, round int) (all []request) {
	random := rand.New(rand.NewPCG(1, uint64(round)))
	rows := t.rows(random)
	for due := time.Duration(0); due < scaleRound; {
		r := request{due: due, node: random.IntN(nodes), key: rowKey(int(rows.Uint64()))}
		switch kind := random.Float64(); {
		case kind < t.writes:
			r.write = true
		case kind < t.writes+t.firstReads:
			r.key = fmt.Sprintf("%s%011d%011d:0", prefix, round, len(all)) // the source answers with row 0
		}
		all = append(all, r)
		due += time.Duration(random.ExpFloat64() / t.rate * float64(time.Second))
	}
	return all
}

// history draws a long run, and returns the rows that each node has read since their last write, newest first.
// Those reads leave a cache as the whole run would, which takes minutes in a large fleet.
func (t traffic) history(nodes int) [][]int {
	const requestsPerNode = 40_000
	random := rand.New(rand.NewPCG(2, 0))
	rows := t.rows(random)
	reads, written := make([][]int, nodes), make([]bool, t.keys)
	for range nodes * requestsPerNode {
		row := int(rows.Uint64())
		switch {
		case written[row]:
		case random.Float64() < t.writes/(1-t.firstReads):
			written[row] = true
		default:
			node := random.IntN(nodes)
			reads[node] = append(reads[node], row)
		}
	}
	return reads
}
