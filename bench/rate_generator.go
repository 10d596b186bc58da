package main

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/measure"
)

const (
	fixedRate    = 2000 // requests a second, on all nodes together
	sampledShare = 0.01 // of the traces

	// backlogLimit is the highest median latency in the last tenth of a turn that has kept the rate. One slow reload
	// does not move that median, but a growing queue does.
	backlogLimit = 20 * time.Millisecond
)

// A plannedRequest is a request of the shop, and how it arrives.
type plannedRequest struct {
	*shopRequest
	node           int
	write, sampled bool
}

// A rateTurn is a period of requests at fixedRate.
type rateTurn struct {
	Seed    uint64 // the same seed gives the same requests
	Period  time.Duration
	Writes  float64 // the share of the requests
	Profile string  // the file for a CPU profile, or ""
}

// plan draws the turn's requests. The numbers of writes and of sampled traces are exact, so that turns differ less.
func (t rateTurn) plan(requests []shopRequest) []plannedRequest {
	random := rand.New(rand.NewPCG(t.Seed, 0))
	plan := make([]plannedRequest, fixedRate*t.Period/time.Second)
	for i := range plan {
		plan[i].shopRequest = &requests[random.IntN(len(requests))]
		plan[i].node = i % serviceNodes
	}
	pick := func(share float64) []int { return random.Perm(len(plan))[:int(share*float64(len(plan)))] }
	for _, i := range pick(t.Writes) {
		plan[i].write = true
	}
	for _, i := range pick(sampledShare) {
		plan[i].sampled = true
	}
	return plan
}

// A rateHandler answers one request.
type rateHandler func(context.Context, plannedRequest) error

// answers are the outcomes of a plan's requests, in its order.
type answers struct {
	latencies measure.Samples
	errs      []error
}

// generate sends the requests of a plan. A request's deadline and latency count from its planned start. So a stall
// also counts against the requests that it has kept from starting.
func generate(plan []plannedRequest, p pace, handle rateHandler) answers {
	a := answers{make(measure.Samples, len(plan)), make([]error, len(plan))}
	sampled, unsampled := afterMiddleware(), handlerContext(0)
	p.send(len(plan), func(i int, due time.Time) {
		parent := unsampled
		if plan[i].sampled {
			parent = sampled
		}
		ctx, cancel := context.WithDeadline(parent, due.Add(requestTimeout))
		defer cancel()
		a.errs[i] = handle(ctx, plan[i])
		a.latencies[i] = time.Since(due)
	})
	return a
}

// failures counts the requests that have returned an error or missed their deadline, and describes the first.
func (a answers) failures() (n int, first error) {
	for i, err := range a.errs {
		if err == nil && a.latencies[i] > requestTimeout {
			err = context.DeadlineExceeded
		}
		if err == nil {
			continue
		}
		n++
		if first == nil {
			first = err
		}
	}
	return n, first
}

func (a answers) keptRate() bool {
	lastTenth := a.latencies[len(a.latencies)*9/10:]
	return lastTenth.Median() <= backlogLimit
}
