package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/redis/rueidis"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// shopVariable is the environment variable that makes this program call serveShop. Its value is a library's id.
const shopVariable = "NEARCACHE_BENCH_SHOP"

const shopRoundTrip = time.Millisecond

// A shopLibrary is a contender of the suite service.
type shopLibrary struct {
	id, name string
	open     func(context.Context, *shop) (shopNode, error)
	fastJSON bool // goccy/go-json replaces encoding/json
}

// shopLibraries begins with nearcache, with which the others are compared.
var shopLibraries = []shopLibrary{
	{"nearcache", "nearcache", openNearShop, false},
	{"aside", asideName, openAsideShop, false},
	{"plain", plainName, openPlainShop, false},
	{"nearcache-goccy", "nearcache with goccy/go-json", openNearShop, true},
	{"aside-goccy", asideName + " with goccy/go-json", openAsideShop, true},
	{"plain-goccy", plainName + " with goccy/go-json", openPlainShop, true},
	{bareID, bareName, openBareShop, false},
}

// A shop is one library with its own Redis and database.
type shop struct {
	library shopLibrary
	server  *redistest.Server
	network network
	db      shopDatabase
	sampler sdktrace.Sampler // of nearcache's traces; nil is the SDK's default

	nearBytes    int64                                              // nearcache's MaxBytes; 0 is the default
	asideBuilder func(rueidis.ClientOption) (rueidis.Client, error) // of rueidisaside's client; nil is the default

	nodes    []shopNode
	requests []shopRequest // of the steady rounds

	bareUsers  bareFleet[shopUser]
	bareOrders bareFleet[[]shopOrder]
}

func (s *shop) redis() rueidis.ClientOption {
	return deployment{server: s.server, network: &s.network}.rueidis()
}

func (s *shop) addNode(ctx context.Context) (shopNode, error) {
	node, err := s.library.open(ctx, s)
	if err == nil {
		s.nodes = append(s.nodes, node)
	}
	return node, err
}

func (s *shop) closeNodes() {
	for _, node := range s.nodes {
		node.close()
	}
	s.nodes = nil
}

// A shopTurn asks for a cold start if it has a Rate or a CPU, for waiting readers if it has a Delay, and otherwise for a
// steady round.
type shopTurn struct {
	Writes  float64       // the share of the requests
	Rate    int           // requests a second
	CPU     float64       // the share of all cores that a warm node needs, with handlerWork in each request
	Delay   time.Duration // of the fetch that the readers wait for
	Profile string        // the file for a CPU profile, or ""
}

// A shopResult is what one turn has measured.
type shopResult struct {
	Requests, Writes, Failures     float64
	Commands, Queries, Allocations float64
	Bytes, Goroutines              float64
	Took, P50, P99                 time.Duration
	WarmUp                         time.Duration // of a cold start: see warmUpTime
	Activity                       activity      // of a steady round
}

func (r shopResult) rate() float64 { return r.Requests / r.Took.Seconds() }

func (r shopResult) asTurn() turnResult {
	return turnResult{Rate: r.rate(), Commits: r.Writes, Commands: r.Commands, Activity: r.Activity}
}

// openShop starts the Redis of a library. The shop has no nodes yet.
func openShop(ctx context.Context, id string) (*shop, error) {
	i := slices.IndexFunc(shopLibraries, func(l shopLibrary) bool { return l.id == id })
	if i < 0 {
		return nil, fmt.Errorf("the shop has no library %q", id)
	}
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return nil, err
	}
	s := &shop{library: shopLibraries[i], server: server}
	s.db.newUser = newShopUser
	s.network.delay.Store(int64(shopRoundTrip))
	return s, nil
}

func (s *shop) close() {
	s.closeNodes()
	_ = s.server.Close()
}

// serveShop runs the turns of one library.
func serveShop(ctx context.Context, id string) error {
	s, err := openShop(ctx, id)
	if err != nil {
		return err
	}
	defer s.close()
	return serveRounds(func(turn shopTurn) (shopResult, error) {
		switch {
		case turn.Rate > 0, turn.CPU > 0:
			return s.coldStart(ctx, turn)
		case turn.Delay > 0:
			return s.waitingRound(ctx, turn)
		}
		return s.steadyRound(ctx, turn)
	})
}

// observe calls send, and adds the cost of its requests to its result.
func (s *shop) observe(ctx context.Context, profile string, send func() (shopResult, error)) (r shopResult, err error) {
	stopProfile, err := profileCPU(profile)
	if err != nil {
		return r, err
	}
	defer stopProfile()
	var before, after runtime.MemStats
	commandsBefore, _, beforeErr := countsOf(ctx, s.server)
	s.db.queries.Store(0)
	runtime.ReadMemStats(&before)
	r, err = send()
	runtime.ReadMemStats(&after)
	commandsAfter, _, afterErr := countsOf(ctx, s.server)
	r.Commands = float64(commandsAfter - commandsBefore)
	r.Queries = float64(s.db.queries.Load())
	r.Allocations = float64(after.Mallocs - before.Mallocs)
	r.Bytes = float64(after.TotalAlloc - before.TotalAlloc)
	return r, errors.Join(beforeErr, err, afterErr)
}
