//go:build full

package goredis_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// Generated programs run on a drop-in client and on the same library without any cache. The comparison only counts, so
// its result does not depend on the machine.

var (
	firstProgram = flag.Uint64("program", 1, "the seed of the first generated program")
	programCount = flag.Uint64("programs", usualPrograms, "how many generated programs to run")
)

const (
	usualPrograms = 8

	maxRoundTrips = 1.05 // against the plain client
	maxCommands   = 1.3

	stepsPerPhase = 4000 // of the warm-up, and of the measurement
)

// An action is one kind of step.
type action int

const (
	getValue action = iota
	getTwoReplies
	getSeveral
	getInPipeline
	getHash
	getField
	getNewField
	setValue
	setField
	takeLock
	popJob
	receiveMessage
	takeValue
	actions
)

var actionNames = [actions]string{
	"GET", "EXISTS+GET", "MGET", "pipeline", "HGETALL", "HGET", "new HGET",
	"SET", "HSET", "lock", "pop", "message", "GET+DEL",
}

// A program repeats one request, whose steps choose their keys at random.
type program struct {
	seed             uint64
	rueidis, cluster bool
	request          []action
	keys             int
	skew             float64 // the exponent of Zipf's law; 0 for uniform keys
	sameKey          bool    // the steps of a request share their key
	batch            int     // keys of an MGET or a pipeline
	valueBytes       int
	fields           int // of a hash; Redis changes its encoding above 128
	writeEvery       int // steps, beside the writes of the request; 0 for never
}

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func generateProgram(seed uint64) program {
	random := rand.New(rand.NewPCG(seed, 0))
	p := program{
		seed: seed, rueidis: seed%2 == 0, cluster: seed%4 >= 2,
		keys:       oneOf(random, 1, 20, 200, 2000),
		skew:       oneOf(random, 0, 1.07, 1.5),
		sameKey:    random.IntN(2) == 0,
		batch:      oneOf(random, 2, 10, 40),
		valueBytes: oneOf(random, 10, 10, 200, 8000),
		fields:     oneOf(random, 5, 200),
		writeEvery: oneOf(random, 0, 3, 10, 100),
	}
	for range 1 + random.IntN(3) {
		if random.IntN(2) == 0 {
			p.request = append(p.request, oneOf(random, setValue, setField, takeLock, popJob, receiveMessage))
		}
		read := action(random.IntN(int(setValue)))
		for range oneOf(random, 1, 1, 2, 3, 10) {
			p.request = append(p.request, read)
		}
	}
	if random.IntN(3) == 0 {
		p.request = append(p.request, takeValue)
	}
	return p
}

func (p program) String() string {
	var steps []string
	for _, a := range p.request {
		steps = append(steps, actionNames[a])
	}
	return fmt.Sprintf("rueidis %t, cluster %t, %d keys, skew %v, same key %t, batch %d, %d bytes, %d fields, "+
		"a write every %d: %s", p.rueidis, p.cluster, p.keys, p.skew, p.sameKey, p.batch, p.valueBytes, p.fields,
		p.writeEvery, strings.Join(steps, " "))
}

// slotGroups is how many hash tags the keys have. The keys of an MGET share one.
const slotGroups = 4

func valueKey(group, item int) string {
	return fmt.Sprintf("test:{%d}value:%d", group%slotGroups, item)
}
func hashKey(item int) string { return "test:hash:" + strconv.Itoa(item%200) }

// stock writes the program's keys.
func (p program) stock(t *testing.T, admin redis.UniversalClient) {
	value := strings.Repeat("v", p.valueBytes)
	var fields []any
	for field := range p.fields {
		fields = append(fields, field, field)
	}
	pipe := admin.Pipeline()
	for item := range p.keys {
		pipe.Set(t.Context(), valueKey(item, item), value, 0)
		if item < 200 {
			pipe.Del(t.Context(), hashKey(item))
			pipe.HSet(t.Context(), hashKey(item), fields...)
		}
	}
	_, err := pipe.Exec(t.Context())
	check(t, err)
}

// run makes the steps of one phase, which are the same for each client.
func (p program) run(c *programClient, phase uint64) {
	random := rand.New(rand.NewPCG(p.seed, phase))
	choose := func() int { return random.IntN(p.keys) }
	if p.skew > 0 {
		zipf := rand.NewZipf(random, p.skew, 1, uint64(p.keys-1))
		choose = func() int { return int(zipf.Uint64()) }
	}
	value := strings.Repeat("w", p.valueBytes)
	var item int
	for step := range stepsPerPhase {
		at := step % len(p.request)
		if at == 0 || !p.sameKey {
			item = choose()
		}
		p.step(c, p.request[at], item, choose, value)
		if p.writeEvery > 0 && step%p.writeEvery == 0 {
			p.step(c, oneOf(random, setValue, setField), choose(), choose, value)
		}
	}
}

func (p program) step(c *programClient, a action, item int, choose func() int, value string) {
	key := valueKey(item, item)
	switch a {
	case getValue:
		c.read("GET", key)
	case getTwoReplies:
		c.read("EXISTS", key)
		c.read("GET", key)
	case getSeveral, getInPipeline:
		keys := []string{key}
		for range p.batch - 1 {
			keys = append(keys, valueKey(item, choose()/slotGroups*slotGroups+item%slotGroups))
		}
		if a == getSeveral {
			c.read("MGET", keys...)
		} else {
			c.readEach(keys)
		}
	case getHash:
		c.read("HGETALL", hashKey(item))
	case getField:
		c.read("HGET", hashKey(item), strconv.Itoa(choose()%p.fields))
	case getNewField: // only a copy of the hash can answer it
		c.newFields++
		c.read("HGET", hashKey(item), "new:"+strconv.Itoa(c.newFields))
	case setValue:
		c.send("SET", key, value)
	case setField:
		c.send("HSET", hashKey(item), "0", "changed")
	case takeLock:
		c.send("SET", "lock", "holder", "NX")
	case popJob:
		c.send("LPOP", "jobs")
	case receiveMessage:
		c.publishAndReceive()
	case takeValue:
		c.getAndDelete(key)
		c.send("SET", key, value)
	}
}

func TestGeneratedPrograms(t *testing.T) {
	single := newSite(t, redistest.Start(t, redistest.Config{}))
	cluster := newSite(t, redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1}).Nodes()...)
	var mostTrips, mostCommands, sumTrips, sumCommands float64
	withCopies := 0
	for seed := *firstProgram; seed < *firstProgram+*programCount; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			p, site := generateProgram(seed), single
			if p.cluster {
				site = cluster
			}
			p.stock(t, site.admin)
			plain, dropIn := site.measure(t, p, false), site.measure(t, p, true)
			trips := float64(dropIn.roundTrips) / float64(plain.roundTrips)
			commands := float64(dropIn.commands) / float64(plain.commands)
			report := t.Logf
			if trips > maxRoundTrips || commands > maxCommands {
				report = t.Errorf
			}
			report("round trips %.2f×, commands %.2f×: %v", trips, commands, p)
			if dropIn.copied {
				withCopies++
			}
			mostTrips, mostCommands = max(mostTrips, trips), max(mostCommands, commands)
			sumTrips, sumCommands = sumTrips+trips, sumCommands+commands
		})
	}
	t.Logf("%d programs have made L1 copy a hash", withCopies)
	if *firstProgram == 1 && *programCount >= usualPrograms && withCopies == 0 {
		t.Error("the programs show nothing about copies")
	}
	count := float64(*programCount)
	t.Logf("%d programs against the plain client: round trips at most %.2f×, on average %.2f×; "+
		"commands at most %.2f×, on average %.2f×",
		*programCount, mostTrips, sumTrips/count, mostCommands, sumCommands/count)
}
