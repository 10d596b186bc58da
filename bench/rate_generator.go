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

func (r plannedRequest) isSampled() bool { return r.sampled }

// A tracedRequest is a request of any plan. It knows whether its trace is sampled.
type tracedRequest interface{ isSampled() bool }

// A rateTurn is a period of requests at a fixed rate.
type rateTurn struct {
	Seed    uint64 // the same seed gives the same requests
	Period  time.Duration
	Writes  float64 // the share of the requests
	Profile string  // the file for a CPU profile, or ""
}

// plan draws the turn's requests at fixedRate.
func (t rateTurn) plan(requests []shopRequest) []plannedRequest {
	random := rand.New(rand.NewPCG(t.Seed, 0))
	plan := make([]plannedRequest, fixedRate*t.Period/time.Second)
	for i := range plan {
		plan[i].shopRequest = &requests[random.IntN(len(requests))]
		plan[i].node = i % serviceNodes
	}
	for _, i := range pickShare(random, len(plan), t.Writes) {
		plan[i].write = true
	}
	for _, i := range pickShare(random, len(plan), sampledShare) {
		plan[i].sampled = true
	}
	return plan
}

// pickShare draws a share of the indexes below n. Their number is exact, so that turns differ less.
func pickShare(random *rand.Rand, n int, share float64) []int {
	return random.Perm(n)[:int(share*float64(n))]
}

// A rateHandler answers one request.
type rateHandler[R tracedRequest] func(context.Context, R) error

// answers are the outcomes of a plan's requests, in its order.
type answers struct {
	latencies measure.Samples
	errs      []error
}

// generate sends the requests of a plan. A request's deadline and latency count from its planned start. So a stall
// also counts against the requests that it has kept from starting.
func generate[R tracedRequest](plan []R, p pace, handle rateHandler[R]) answers {
	a := answers{make(measure.Samples, len(plan)), make([]error, len(plan))}
	sampled, unsampled := afterMiddleware(), handlerContext(0)
	p.send(len(plan), func(i int, due time.Time) {
		parent := unsampled
		if plan[i].isSampled() {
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
